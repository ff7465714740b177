package raft

import (
	"bytes"
	"encoding/gob"
	"math/rand"
	"reflect"
	"strings"
	"sync"
	"time"
)

// Network carries calls as a course's RPC library does: a call blocks until its reply arrives, and
// returns false if either message is lost. A call to an unreachable node fails only after seconds.
type Network struct {
	mu         sync.Mutex
	random     *rand.Rand
	servers    []*Raft
	isCut      map[[2]int]bool
	unreliable bool
}

// End is one node's connection to another.
type End struct {
	network *Network
	owner   *Disk
	from    int
	to      int
}

func (n *Network) below(limit int) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.random.Intn(limit)
}

func (n *Network) pause(minMs, maxMs int) {
	time.Sleep(time.Duration(minMs+n.below(maxMs-minMs+1)) * time.Millisecond)
}

// route returns the recipient, or nil if the caller cannot reach it.
func (e *End) route() (server *Raft, isUnreliable bool) {
	n := e.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.isCut[[2]int{e.from, e.to}] || e.owner.isDetached() {
		return nil, n.unreliable
	}
	return n.servers[e.to], n.unreliable
}

func (e *End) Call(method string, args interface{}, reply interface{}) bool {
	n := e.network
	server, isUnreliable := e.route()
	if server == nil {
		n.pause(1000, 3000)
		return false
	}
	request := reflect.New(reflect.TypeOf(args).Elem())
	transfer(args, request.Interface())
	n.pause(1, 3)
	if isUnreliable {
		n.pause(0, 30)
		if n.below(10) == 0 {
			return false
		}
	}
	handler := reflect.ValueOf(server).MethodByName(strings.TrimPrefix(method, "Raft."))
	response := reflect.New(handler.Type().In(1).Elem())
	handler.Call([]reflect.Value{request, response})
	if now, _ := e.route(); now != server || (isUnreliable && n.below(10) == 0) {
		return false
	}
	if isUnreliable && n.below(4) == 0 {
		n.pause(100, 1500)
	}
	transfer(response.Interface(), reply)
	return true
}

// transfer copies a value as a network would.
func transfer(from, to interface{}) {
	var buffer bytes.Buffer
	if err := gob.NewEncoder(&buffer).Encode(from); err != nil {
		panic(err)
	}
	if err := gob.NewDecoder(&buffer).Decode(to); err != nil {
		panic(err)
	}
}

// Saved is what survives a crash.
type Saved struct {
	Term     int
	VotedFor int
	Base     int
	Log      []Entry
}

// Disk belongs to one run of a node. A crash detaches it, and with it the node's connections.
type Disk struct {
	mu       sync.Mutex
	saved    Saved
	detached bool
}

func (d *Disk) save(saved Saved) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.detached {
		saved.Log = append([]Entry(nil), saved.Log...)
		d.saved = saved
	}
}

func (d *Disk) detach() Saved {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.detached = true
	return d.saved
}

func (d *Disk) isDetached() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.detached
}
