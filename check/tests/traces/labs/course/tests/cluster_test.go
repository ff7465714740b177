package raft

// A tester in the manner of the course's: it runs on the real clock, and checks only what a service
// can see.

import (
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"6.5840/labrpc"
	"6.5840/raftapi"
	tester "6.5840/tester1"
)

type peer interface {
	Start(command interface{}) (int, int, bool)
	GetState() (int, bool)
	Snapshot(index int, snapshot []byte)
}

type member struct {
	raft        peer // nil while it is down
	disk        *tester.Persister
	isConnected bool
	applied     int
}

type cluster struct {
	t *testing.T

	mu                         sync.Mutex
	members                    []*member
	isUnreliable, isReordering bool
	takesSnapshots             bool
	commands                   int
	applied                    map[int]interface{}
	mistake                    string
}

func init() {
	tester.IsTesterRunning = true
}

func newCluster(t *testing.T, size int, takesSnapshots bool) *cluster {
	c := &cluster{t: t, takesSnapshots: takesSnapshots, applied: map[int]interface{}{}}
	for id := 0; id < size; id++ {
		c.members = append(c.members, &member{disk: &tester.Persister{}})
	}
	c.each(c.restart)
	t.Cleanup(func() { c.each(c.crash) })
	return c
}

func (c *cluster) each(action func(id int)) {
	for id := range c.members {
		action(id)
	}
}

func (c *cluster) locked(action func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	action()
}

func (c *cluster) connect(id int)    { c.locked(func() { c.members[id].isConnected = true }) }
func (c *cluster) disconnect(id int) { c.locked(func() { c.members[id].isConnected = false }) }

// running returns a node if it is up and connected, or else nil.
func (c *cluster) running(id int) (raft peer) {
	c.locked(func() {
		if c.members[id].isConnected {
			raft = c.members[id].raft
		}
	})
	return raft
}

func (c *cluster) crash(id int) {
	var old *member
	c.locked(func() {
		old = c.members[id]
		old.isConnected = false
		c.members[id] = &member{disk: old.disk.Copy()}
	})
	if raft, isKillable := old.raft.(interface{ Kill() }); isKillable {
		raft.Kill()
	}
}

func (c *cluster) restart(id int) {
	c.crash(id)
	own := c.members[id]
	var ends []*labrpc.ClientEnd
	c.each(func(to int) {
		ends = append(ends, &labrpc.ClientEnd{Route: func() (route labrpc.Route) {
			c.locked(func() {
				route.IsUnreliable, route.IsReordering = c.isUnreliable, c.isReordering
				if target := c.members[to]; own.isConnected && target.isConnected && target.raft != nil {
					route.Server = target.raft
				}
			})
			return route
		}})
	})
	applied, _ := strconv.Atoi(string(own.disk.ReadSnapshot()))
	applyCh := make(chan raftapi.ApplyMsg)
	raft := Make(ends, id, own.disk, applyCh)
	c.locked(func() { own.raft, own.isConnected, own.applied = raft, true, applied })
	go func() {
		for message := range applyCh {
			c.apply(own, message)
		}
	}()
}

func (c *cluster) apply(own *member, message raftapi.ApplyMsg) {
	if message.SnapshotValid {
		raft, isOffer := own.raft.(interface{ CondInstallSnapshot(int, int, []byte) bool })
		if !isOffer || raft.CondInstallSnapshot(message.SnapshotTerm, message.SnapshotIndex, message.Snapshot) {
			c.locked(func() {
				if own.applied = message.SnapshotIndex; string(message.Snapshot) != strconv.Itoa(own.applied) {
					c.mistake = "a snapshot is damaged"
				}
			})
		}
		return
	}
	index := message.CommandIndex
	c.locked(func() {
		if earlier, isApplied := c.applied[index]; isApplied && earlier != message.Command {
			c.mistake = fmt.Sprint("two commands are applied at index ", index)
		} else if index != own.applied+1 {
			c.mistake = fmt.Sprint("index ", index, " is applied after ", own.applied)
		}
		c.applied[index], own.applied = message.Command, index
	})
	if c.takesSnapshots && index%10 == 0 {
		own.raft.Snapshot(index, []byte(strconv.Itoa(index)))
	}
}

// leader waits for a connected leader.
func (c *cluster) leader() int {
	for attempt := 0; attempt < 100; attempt++ {
		time.Sleep(50 * time.Millisecond)
		leaders, latest := map[int]int{}, 0
		c.each(func(id int) {
			if raft := c.running(id); raft != nil {
				if term, isLeader := raft.GetState(); isLeader {
					if _, isTaken := leaders[term]; isTaken {
						c.t.Fatal("two nodes lead term ", term)
					}
					if leaders[term] = id; term > latest {
						latest = term
					}
				}
			}
		})
		if latest > 0 {
			return leaders[latest]
		}
	}
	c.t.Fatal("there is no leader")
	return 0
}

// propose offers a command to a node, even if it is disconnected. The index is 0 if it refuses.
func (c *cluster) propose(id int) (command, index int) {
	var raft peer
	c.locked(func() {
		c.commands++
		command, raft = c.commands, c.members[id].raft
	})
	if raft != nil {
		if index, _, isLeader := raft.Start(command); isLeader {
			return command, index
		}
	}
	return command, 0
}

// agree waits until this many nodes have applied a new command, at the index that Start has named.
func (c *cluster) agree(nodes int) {
	for deadline := time.Now().Add(10 * time.Second); time.Now().Before(deadline); {
		command, index := c.propose(c.leader())
		for attempt := 0; attempt < 100 && index > 0; attempt++ {
			time.Sleep(20 * time.Millisecond)
			count, mistake := 0, ""
			c.locked(func() {
				for _, it := range c.members {
					if mistake = c.mistake; it.applied >= index && c.applied[index] == command {
						count++
					}
				}
			})
			if mistake != "" {
				c.t.Fatal(mistake)
			} else if count >= nodes {
				return
			}
		}
	}
	c.t.Fatal("the nodes failed to reach agreement")
}
