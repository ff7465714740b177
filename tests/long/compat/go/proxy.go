//go:build go1.23

package process

import (
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
)

// Proxy forwards a member's advertised peer address to the one on which it listens. It partitions
// the network without privileges, by closing the connections of chosen processes.
type Proxy struct {
	listener    net.Listener
	connections sync.Map // of net.Conn
	blocked     sync.Map // of *Process
}

// NewProxy listens on address until Close.
func NewProxy(address, target string) (*Proxy, error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	p := &Proxy{listener: listener}
	go func() {
		for inbound, err := listener.Accept(); err == nil; inbound, err = listener.Accept() {
			go p.forward(inbound, target)
		}
	}()
	return p, nil
}

func (p *Proxy) forward(inbound net.Conn, target string) {
	defer inbound.Close()
	p.connections.Store(inbound, nil)
	defer p.connections.Delete(inbound)
	for source := range p.blocked.Range {
		if source.(*Process).hasOpened(inbound) {
			// Closing it now would make the source reconnect in a tight loop.
			Await(func() bool {
				_, isBlocked := p.blocked.Load(source)
				return !isBlocked
			})
			return
		}
	}
	outbound, err := Dial(target)
	if err != nil {
		return
	}
	go func() {
		io.Copy(outbound, inbound)
		outbound.Close()
	}()
	io.Copy(inbound, outbound)
}

// Dial opens a connection that io.Copy cannot splice. The tests would count the goroutine that
// closes the pipes as leaked.
func Dial(address string) (net.Conn, error) {
	connection, err := net.Dial("tcp", address)
	return struct{ net.Conn }{connection}, err
}

// Block closes the connections from source, and ignores its new ones until Unblock.
func (p *Proxy) Block(source *Process) {
	p.blocked.Store(source, nil)
	for connection := range p.connections.Range {
		if inbound := connection.(net.Conn); source.hasOpened(inbound) {
			inbound.Close()
		}
	}
}

// Unblock accepts connections from source again.
func (p *Proxy) Unblock(source *Process) { p.blocked.Delete(source) }

// Close stops listening. Open connections end with their target.
func (p *Proxy) Close() {
	p.listener.Close()
	p.blocked.Clear()
}

// hasOpened reports whether the process holds the other end of a local IPv4 connection.
func (p *Process) hasOpened(inbound net.Conn) bool {
	socket := fmt.Sprintf("socket:[%d]", remoteInode(inbound))
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.child.Pid))
	return slices.ContainsFunc(descriptors, func(descriptor string) bool {
		file, _ := os.Readlink(descriptor)
		return file == socket
	})
}

// remoteInode returns the inode of that end, or 0 if it is closed; see sock_diag(7). Reading
// /proc/net/tcp instead can take longer than an election timeout.
func remoteInode(inbound net.Conn) uint32 {
	const sockDiagByFamily, inodeOffset = 20, 84
	from, to := inbound.RemoteAddr().(*net.TCPAddr), inbound.LocalAddr().(*net.TCPAddr)
	// A nlmsghdr of 16 bytes, and an inet_diag_req_v2 without a cookie.
	request, response := make([]byte, 72), make([]byte, 1024)
	binary.NativeEndian.PutUint32(request, uint32(len(request)))
	binary.NativeEndian.PutUint16(request[4:], sockDiagByFamily)
	binary.NativeEndian.PutUint16(request[6:], syscall.NLM_F_REQUEST)
	request[16], request[17] = syscall.AF_INET, syscall.IPPROTO_TCP
	binary.BigEndian.PutUint16(request[24:], uint16(from.Port))
	binary.BigEndian.PutUint16(request[26:], uint16(to.Port))
	copy(request[28:], from.IP.To4())
	copy(request[44:], to.IP.To4())
	binary.NativeEndian.PutUint64(request[64:], math.MaxUint64)

	kind := syscall.SOCK_DGRAM | syscall.SOCK_CLOEXEC
	kernel, err := syscall.Socket(syscall.AF_NETLINK, kind, syscall.NETLINK_INET_DIAG)
	if err != nil {
		panic(err)
	}
	defer syscall.Close(kernel)
	syscall.Write(kernel, request)
	syscall.Read(kernel, response)
	if binary.NativeEndian.Uint16(response[4:]) != sockDiagByFamily {
		return 0
	}
	return binary.NativeEndian.Uint32(response[inodeOffset:])
}
