//go:build go1.25

package huntsim

// A node from its start to its crash.

import (
	"cmp"
	"reflect"
	"slices"
	"time"
)

// disk is what the persisters of all years have in common.
type disk interface {
	RaftStateSize() int
	SnapshotSize() int
	ReadSnapshot() []byte
}

type node struct {
	id   int
	isUp bool
	disk disk
	// The *Raft once Make has returned it, and its main lock if it has one.
	raft reflect.Value
	lock *RWMutex
	service

	view    view
	draft   draft
	timeout timeout
	// The first write of each variable since the latest save, and where that save was.
	unsaved               writes
	savedAt, logWrittenAt *site

	holds []hold
	// Each pair of locks of which a task has held the first while it took the second.
	lockOrders map[[2]*RWMutex]bool

	serving []*call
	answers []*answer
	// Delivers the latest RequestVote that it has refused once more.
	refusal func()
	// The message that it has yet to yield to, and how many of its tasks the simulator delays.
	challenge *challenge
	delayed   int
	// The service's calls into Raft that have not returned.
	asking map[*Task]string
	// Closed and replaced when the role or the term changes.
	roleChange chan struct{}
}

// start runs Make on what the node's previous run has saved.
func start(id int) {
	makeType := world.make.Type()
	n := &node{id: id, isUp: true, asking: map[*Task]string{}, roleChange: make(chan struct{}),
		lockOrders: map[[2]*RWMutex]bool{}}
	if previous := world.nodes[id]; previous != nil {
		// What the first state lacks was lost where it was written, or else by the save itself.
		n.disk, n.savedAt = previous.disk, previous.savedAt
		n.draft.writes, n.draft.handledAt = previous.unsaved, previous.savedAt
	} else {
		n.disk = reflect.New(makeType.In(2).Elem()).Interface().(disk)
	}
	world.nodes[id] = n
	peers := reflect.MakeSlice(makeType.In(0), len(world.nodes), len(world.nodes))
	for peer := range world.nodes {
		peers.Index(peer).Set(reflect.New(makeType.In(0).Elem().Elem()))
		world.links[peers.Index(peer).Interface()] = link{n, peer}
	}
	n.applyCh = reflect.MakeChan(reflect.ChanOf(reflect.BothDir, makeType.In(3).Elem()), 0)
	n.write("start", "", "")
	n.ask("Make", func() {
		// Nodes that seed their generators from the clock must not all read the same time.
		Current().sleep(0)
		saved := n.disk.ReadSnapshot()
		raft := world.make.Call([]reflect.Value{peers, reflect.ValueOf(id), reflect.ValueOf(n.disk), n.applyCh})[0]
		if raft.Kind() == reflect.Interface {
			raft = raft.Elem()
		}
		world.learn(raft.Type())
		n.raft = raft
		if world.isProbe && seen.initial == nil {
			seen.initial = recordOf(raft)
		}
		if lock := world.layout.Lock.in(raft); lock.CanAddr() {
			n.lock = (*RWMutex)(lock.Addr().UnsafePointer()) // A Mutex begins with its RWMutex.
		}
		if n.observe(Current()); !world.isProbe && world.layout.Term == nil {
			spawn(n, n.pollState)
		}
		// As in the course's tester, the service reads the saved snapshot by itself.
		if len(saved) > 0 && !world.layout.WrapsSnapshot {
			n.restore(saved, absent, cmp.Or(n.savedAt, &site{}))
		}
		spawn(n, n.serve)
	})
}

// crash stops the node at once. Its goroutines get no further turn, so its disk stays as it is.
func (n *node) crash() {
	if !n.isUp {
		return
	}
	n.write("crash", "", "")
	n.isUp = false
	// A lock may be shared between nodes, for example that of a logger.
	for _, held := range n.holds {
		held.lock.free(held.isShared)
	}
	for _, unanswered := range n.serving {
		spawn(nil, unanswered.fail)
	}
	n.hasChangedRole()
}

// Saved follows each save, where a crash may strike in the middle of a handler.
func (t *Task) Saved() {
	if t != nil && t.node != nil {
		t.node.notice(t)
		t.node.unsaved, t.node.savedAt = writes{}, t.site()
		if world.faults.trip("saves", t.node); !t.node.isUp {
			t.park()
		}
	}
}

func (n *node) finishServing(served *call) {
	n.serving = slices.DeleteFunc(n.serving, func(it *call) bool { return it == served })
}

func (n *node) hasChangedRole() {
	if n.challenge != nil && !n.challenge.isOpen(n) {
		n.challenge = nil
	}
	close(n.roleChange)
	n.roleChange = make(chan struct{})
	if n.isUp && n.view.role == "leader" {
		world.elections++
		spawn(nil, func() { world.faults.trip("is elected", n) })
	}
}

func (n *node) awaitRoleChange(limit time.Duration) {
	task := Current()
	select {
	case <-n.roleChange:
	case <-After(limit):
	}
	task.Resume()
}

// ask calls into Raft from a goroutine of its own, because the call may never return.
func (n *node) ask(what string, body func()) {
	var task *Task
	task = spawn(n, func() {
		body()
		delete(n.asking, task)
	})
	n.asking[task] = what
}

func (n *node) isServing() bool {
	return n.isUp && n.raft.IsValid()
}

// isHinderedBy reports whether a lock keeps the node from working. A goroutine may hold one of its
// own for ever, such as that of its sync.Cond.
func (n *node) isHinderedBy(held hold) bool {
	return held.lock == n.lock || len(held.lock.waiting) > 0
}

// failIfBlocked reports a lock that has been held for `limit` without any fault.
func (n *node) failIfBlocked(limit time.Duration) {
	for _, held := range n.holds {
		if !n.isUp || !n.isHinderedBy(held) || min(time.Since(held.since), time.Since(world.faultsEnded)) < limit {
			continue
		}
		holder, lockedAt := held.task, held.lockedAt.place()
		if holder.hasEnded || holder.node != n {
			n.write("blocked", "", lockedAt)
			advise("Release the lock on each path out of that function, best with defer.")
			fail("Node %d never releases the lock that it took%s", n.id, at(lockedAt))
		}
		how, advice := "is blocked", "Hold no lock while you send on a channel, make a call, or wait in a loop."
		if holder.waitsForLock {
			how = "waits for a lock"
			advice = "Take no lock twice, not even with RLock, and take two locks always in the same order."
		} else if holder.isBusy {
			how = "loops"
		}
		place := holder.place()
		n.write("blocked", "", place)
		advise(advice)
		fail("Node %d %s%s, while it holds the lock that it took%s", n.id, how, at(place), at(lockedAt))
	}
}

// failIfUnresponsive reports the oldest call of the service that has not returned.
func (n *node) failIfUnresponsive() {
	var oldest *Task
	for task := range n.asking {
		if oldest == nil || task.id < oldest.id {
			oldest = task
		}
	}
	if oldest != nil && n.isUp {
		advise("Find the goroutine that it waits for. The service calls Raft before it reads applyCh again.")
		fail("Node %d does not return from %s%s", n.id, n.asking[oldest], prefixed("; it is at ", oldest.place()))
	}
}
