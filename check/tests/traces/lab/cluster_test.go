package raft

import (
	"math/rand"
	"os"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// cluster starts and stops nodes, cuts their links, and plays their state machines.
type cluster struct {
	t       *testing.T
	network *Network
	style   Style
	disks   []*Disk
	// A state machine takes a snapshot after this many entries, or never if it is 0.
	snapshotInterval int

	mu sync.Mutex
	// The index up to which each node has applied, and the index of each applied command.
	applied    []int
	indexes    map[int]int
	commands   int
	applyError string
}

// newCluster has no running node yet. The environment variable SEED chooses its faults.
func newCluster(t *testing.T, size int) *cluster {
	seed, _ := strconv.ParseInt(os.Getenv("SEED"), 10, 64)
	network := &Network{random: rand.New(rand.NewSource(seed)), isCut: map[[2]int]bool{}}
	network.servers = make([]*Raft, size)
	c := &cluster{t: t, network: network, style: Style{timeoutMs: 300}}
	c.applied = make([]int, size)
	c.indexes = map[int]int{}
	for range size {
		c.disks = append(c.disks, &Disk{saved: Saved{VotedFor: -1, Log: []Entry{{}}}})
	}
	return c
}

// simulate runs a test on a simulated clock, so that it is fast, and the same on a busy machine.
func simulate(t *testing.T, size int, test func(c *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, size)
		defer time.Sleep(5 * time.Second) // All goroutines must have ended by then.
		defer c.crashAll()
		test(c)
	})
}

func (c *cluster) size() int {
	return len(c.disks)
}

func (c *cluster) server(node int) *Raft {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	return c.network.servers[node]
}

func (c *cluster) setServer(node int, server *Raft) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.network.servers[node] = server
}

// startAll starts the nodes that are down.
func (c *cluster) startAll() {
	for node := range c.size() {
		if c.server(node) == nil {
			c.start(node)
		}
	}
}

func (c *cluster) start(node int) {
	disk := &Disk{saved: c.disks[node].detach()}
	c.disks[node] = disk
	ends := make([]*End, c.size())
	for peer := range ends {
		ends[peer] = &End{c.network, disk, node, peer}
	}
	c.mu.Lock()
	c.applied[node] = disk.saved.Base
	c.mu.Unlock()
	applyCh := make(chan ApplyMsg)
	server := Make(ends, node, disk, applyCh, c.style)
	c.setServer(node, server)
	go func() {
		for message := range applyCh {
			if !disk.isDetached() && c.apply(node, message) {
				server.Snapshot(message.CommandIndex)
			}
		}
	}()
}

// apply returns whether the state machine now wants to take a snapshot.
func (c *cluster) apply(node int, message ApplyMsg) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if message.SnapshotValid {
		c.applied[node] = message.SnapshotIndex
		return false
	}
	index := message.CommandIndex
	if index != c.applied[node]+1 {
		c.applyError = "node " + strconv.Itoa(node) + " applies out of order"
	}
	c.applied[node] = index
	if message.CommandValid {
		c.indexes[message.Command.(int)] = index
	}
	return message.CommandValid && c.snapshotInterval > 0 && index%c.snapshotInterval == 0
}

func (c *cluster) crash(node int) {
	if server := c.server(node); server != nil {
		c.setServer(node, nil)
		c.disks[node].detach()
		server.Kill()
	}
}

func (c *cluster) crashAll() {
	for node := range c.size() {
		c.crash(node)
	}
}

// partition lets only the nodes within each group reach each other.
func (c *cluster) partition(groups ...[]int) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	for from := range c.size() {
		for to := range c.size() {
			c.network.isCut[[2]int{from, to}] = true
		}
	}
	for _, group := range groups {
		for _, from := range group {
			for _, to := range group {
				c.network.isCut[[2]int{from, to}] = false
			}
		}
	}
}

// others lists all nodes but one, beginning with the next.
func (c *cluster) others(node int) []int {
	var others []int
	for offset := 1; offset < c.size(); offset++ {
		others = append(others, (node+offset)%c.size())
	}
	return others
}

func (c *cluster) all() []int {
	return append(c.others(0), 0)
}

// leader waits until one of the nodes leads, and returns the one with the highest term.
func (c *cluster) leader(nodes []int) (leader, term int) {
	c.t.Helper()
	for range 100 {
		for _, node := range nodes {
			if server := c.server(node); server != nil {
				if own, isLeader := server.GetState(); isLeader && own > term {
					leader, term = node, own
				}
			}
		}
		if term > 0 {
			return leader, term
		}
		time.Sleep(50 * time.Millisecond)
	}
	c.t.Fatal("expected a leader, but there is none")
	return
}

// propose offers a new command to a node, and returns that command.
func (c *cluster) propose(node int) int {
	c.commands++
	if server := c.server(node); server != nil {
		server.Start(c.commands)
	}
	return c.commands
}

// agree waits until all of the nodes have applied a new command.
func (c *cluster) agree(nodes []int) {
	c.t.Helper()
	for range 5 {
		leader, _ := c.leader(nodes)
		command := c.propose(leader)
		for range 100 {
			time.Sleep(20 * time.Millisecond)
			if c.hasApplied(nodes, command) {
				return
			}
		}
	}
	c.t.Fatalf("the nodes %v failed to reach agreement", nodes)
}

func (c *cluster) hasApplied(nodes []int, command int) bool {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.applyError != "" {
		c.t.Fatal(c.applyError)
	}
	index, isApplied := c.indexes[command]
	for _, node := range nodes {
		isApplied = isApplied && c.applied[node] >= index
	}
	return isApplied
}
