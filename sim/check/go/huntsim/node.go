//go:build go1.25

package huntsim

// A node from its start to its crash, and the service above it.

import (
	"bytes"
	"encoding/gob"
	"fmt"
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
	view view

	holds   []hold
	serving []*call
	// The service's calls into Raft that have not returned.
	asking map[*Task]string
	// Closed and replaced when the role or the term changes.
	roleChange chan struct{}

	// The service's state: the last index that it has applied.
	applied int
}

// start runs Make on what the node's previous run has saved.
func start(id int) {
	makeType := world.make.Type()
	n := &node{id: id, isUp: true, asking: map[*Task]string{}, roleChange: make(chan struct{})}
	if previous := world.nodes[id]; previous != nil {
		n.disk = previous.disk
	} else {
		n.disk = reflect.New(makeType.In(2).Elem()).Interface().(disk)
	}
	world.nodes[id] = n
	peers := reflect.MakeSlice(makeType.In(0), len(world.nodes), len(world.nodes))
	for peer := range world.nodes {
		peers.Index(peer).Set(reflect.New(makeType.In(0).Elem().Elem()))
		world.links[peers.Index(peer).Interface()] = link{n, peer}
	}
	applyCh := reflect.MakeChan(reflect.ChanOf(reflect.BothDir, makeType.In(3).Elem()), 0)
	n.write("start", "", "")
	n.ask("Make", func() {
		// Nodes that seed their generators from the clock must not all read the same time.
		Current().sleep(0)
		saved := n.disk.ReadSnapshot()
		raft := world.make.Call([]reflect.Value{peers, reflect.ValueOf(id), reflect.ValueOf(n.disk), applyCh})[0]
		if raft.Kind() == reflect.Interface {
			raft = raft.Elem()
		}
		world.learn(raft.Type())
		n.raft = raft
		if lock := world.layout.lock.in(raft); lock.IsValid() {
			n.lock = (*RWMutex)(lock.Addr().UnsafePointer()) // A Mutex begins with its RWMutex.
		}
		n.observe(nil)
		// As in the course's tester, the service reads the saved snapshot by itself.
		if len(saved) > 0 {
			n.restore(saved, -1)
		}
		spawn(n, func() { n.serve(applyCh) })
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
		if world.faults.trip("saves", t.node); !t.node.isUp {
			t.park()
		}
	}
}

func (n *node) finishServing(served *call) {
	n.serving = slices.DeleteFunc(n.serving, func(it *call) bool { return it == served })
}

func (n *node) hasChangedRole() {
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

// propose offers a new command. `accepted` may be nil.
func (n *node) propose(accepted func(command, index int)) {
	world.commands++
	command := world.commands
	n.ask("Start", func() {
		raft := n.raft.Interface().(interface{ Start(any) (int, int, bool) })
		if index, term, isLeader := raft.Start(command); isLeader {
			n.write("propose", fmt.Sprintf(`,"index":%d,"term":%d,"command":%d`, index, term, command),
				Current().unlockedAt.place())
			if accepted != nil {
				accepted(command, index)
			}
		}
	})
}

// serve reads applyCh. Like the course's tester, it calls Raft between two reads.
func (n *node) serve(applyCh reflect.Value) {
	task := Current()
	for {
		if delay := world.faults.readerDelay; delay > 0 && chance(50) {
			task.sleep(upTo(delay))
		}
		message, isOpen := applyCh.Recv()
		if task.Resume(); !isOpen {
			return
		}
		task.work = 0
		flag := func(name string) bool { return message.FieldByName(name).IsValid() && message.FieldByName(name).Bool() }
		if flag("SnapshotValid") {
			n.offerSnapshot(message)
		} else if flag("CommandValid") {
			n.apply(number(message.FieldByName("CommandIndex"), 0), commandIn(message.FieldByName("Command")))
		}
	}
}

func (n *node) apply(index, command int) {
	if world.applies++; world.applies > 10*callsMax {
		fail("Node %d applies entries without end", n.id)
	}
	fields := fmt.Sprintf(`,"index":%d`, index)
	if command > 0 {
		fields += fmt.Sprintf(`,"command":%d`, command)
		world.indexes[command] = index
	}
	n.write("apply", fields, "")
	n.applied = index
	if interval := world.faults.snapshotInterval; interval > 0 && (index+n.id)%interval == 0 {
		n.takeSnapshot(index)
	}
}

func (n *node) takeSnapshot(index int) {
	if raft, ok := n.raft.Interface().(interface{ Snapshot(int, []byte) }); ok {
		raft.Snapshot(index, snapshotUpTo(index))
	}
}

// snapshotUpTo returns an index and a list of commands, as the course's tester does, because some
// labs decode it.
func snapshotUpTo(index int) []byte {
	var snapshot bytes.Buffer
	encoder := gob.NewEncoder(&snapshot)
	encoder.Encode(index)
	encoder.Encode([]any{})
	return snapshot.Bytes()
}

func (n *node) offerSnapshot(message reflect.Value) {
	index, term := number(message.FieldByName("SnapshotIndex"), 0), number(message.FieldByName("SnapshotTerm"), 0)
	snapshot := message.FieldByName("Snapshot").Bytes()
	raft, isOffer := n.raft.Interface().(interface{ CondInstallSnapshot(int, int, []byte) bool })
	if !isOffer || raft.CondInstallSnapshot(term, index, snapshot) {
		n.restore(snapshot, index)
	}
}

// restore loads a snapshot that is said to end at `claimed`, or -1 if nothing is said.
func (n *node) restore(snapshot []byte, claimed int) {
	var index int
	if gob.NewDecoder(bytes.NewReader(snapshot)).Decode(&index) != nil || !bytes.HasPrefix(snapshot, snapshotUpTo(index)) {
		fail("Node %d gave its service a snapshot of %d bytes, which no service has made", n.id, len(snapshot))
	} else if claimed >= 0 && claimed != index {
		fail("Node %d gave its service the snapshot up to entry %d, but with SnapshotIndex %d", n.id, index, claimed)
	}
	n.write("apply-snapshot", fmt.Sprintf(`,"index":%d`, index), "")
	n.applied = index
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
			fail("Node %d never releases the lock that it took%s", n.id, at(lockedAt))
		}
		how := "is blocked"
		if holder.waitsForLock {
			how = "waits for a lock"
		} else if holder.isBusy {
			how = "loops"
		}
		place := holder.place()
		n.write("blocked", "", place)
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
		fail("Node %d does not return from %s%s", n.id, n.asking[oldest], prefixed("; it is at ", oldest.place()))
	}
}
