// Package process runs the store under test as a child process. It uses only etcd's flags, probes
// and metrics, so it cannot tell raft-kv from etcd.
//
// STORE names the program, STORE_LOG the file for its output, and PORTS the range LOW-HIGH.
package process

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"time"
)

var portsUsed atomic.Int32

// FreeAddress returns a loopback address on which nothing listens.
func FreeAddress() string {
	var low, high int32
	if _, err := fmt.Sscanf(os.Getenv("PORTS"), "%d-%d", &low, &high); err != nil {
		panic("PORTS must be LOW-HIGH")
	}
	for {
		address := fmt.Sprint("127.0.0.1:", low+portsUsed.Add(1)%(high+1-low))
		if !Listens(address) {
			return address
		}
	}
}

// Listens reports whether address accepts connections.
func Listens(address string) bool {
	connection, err := net.Dial("tcp", address)
	if err == nil {
		connection.Close()
	}
	return err == nil
}

// Await polls until condition holds. The test's timeout bounds the wait.
func Await(condition func() bool) {
	for !condition() {
		time.Sleep(20 * time.Millisecond)
	}
}

// Flags maps the names of etcd's flags to their values. Values that print as "", "0" or "0s" are
// left to etcd's defaults.
type Flags map[string]any

// Process is one run of one member.
type Process struct {
	Exited     chan struct{}
	child      *os.Process
	metricsURL string
}

// Start starts a member, and does not wait for it.
func Start(flags Flags) (*Process, error) {
	p := &Process{Exited: make(chan struct{}), metricsURL: "http://" + FreeAddress()}
	command := exec.Command(os.Getenv("STORE"), "--listen-metrics-urls="+p.metricsURL)
	for name, value := range flags {
		if text := fmt.Sprint(value); text != "" && text != "0" && text != "0s" {
			command.Args = append(command.Args, "--"+name+"="+text)
		}
	}
	log, err := os.OpenFile(os.Getenv("STORE_LOG"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	fmt.Fprintln(log, command)
	// The tests set ETCD_* variables for the embedded server.
	command.Stdout, command.Stderr, command.Env = log, log, []string{}
	if err := command.Start(); err != nil {
		return nil, err
	}
	p.child = command.Process
	go func() {
		command.Wait()
		close(p.Exited)
	}()
	return p, nil
}

// Kill ends the process at once. SIGTERM would let a leader hand over first.
func (p *Process) Kill() {
	p.child.Kill()
	<-p.Exited
}

// IsRunning reports whether the process has not exited.
func (p *Process) IsRunning() bool {
	select {
	case <-p.Exited:
		return false
	default:
		return true
	}
}

// AwaitOrExit polls until condition holds. It returns an error if the process exits first.
func (p *Process) AwaitOrExit(condition func() bool) error {
	Await(func() bool { return !p.IsRunning() || condition() })
	if !p.IsRunning() {
		return fmt.Errorf("the store has exited; see %s", os.Getenv("STORE_LOG"))
	}
	return nil
}

// Get returns the body of a probe or of /metrics, or "" if the status is not 200.
func (p *Process) Get(path string) string {
	// The tests count the goroutines of an idle connection as leaked.
	transport := &http.Transport{DisableKeepAlives: true, DisableCompression: true}
	client := http.Client{Timeout: 2 * time.Second, Transport: transport}
	response, err := client.Get(p.metricsURL + path)
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return ""
	}
	return string(body)
}

// Is reports whether a gauge is 1.
func (p *Process) Is(gauge string) bool {
	return strings.Contains(p.Get("/metrics"), "\n"+gauge+" 1\n")
}

// IsHealthy reports whether the member serves a linearizable read.
func (p *Process) IsHealthy() bool {
	return p.Get("/readyz/linearizable_read") != ""
}
