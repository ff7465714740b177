//go:build go1.25

package huntsim

// The service above a node. It uses only the course's interface.

import (
	"bytes"
	"cmp"
	"encoding/gob"
	"fmt"
	"reflect"
	"time"
)

// Commands begin here, so that no term or index can be mistaken for one.
const firstCommand = 70_001

func isCommand(value int) bool {
	return value >= firstCommand && value < firstCommand+world.commands
}

type service struct {
	applyCh reflect.Value
	// The last index and the last command that it has applied.
	applied, lastCommand int
	// The sends on applyCh that it has not received, in order, and the latest one in a select.
	sends   []*site
	offered *site
	// Whether it reads no further message after the one that it waits for.
	hasStopped bool
}

func (s *service) expect(send *site, isInSelect bool) {
	if isInSelect {
		s.offered = send
	} else {
		s.sends = append(s.sends, send)
	}
}

// sender returns where the message that has just arrived was sent.
func (s *service) sender() *site {
	if len(s.sends) == 0 {
		return cmp.Or(s.offered, &site{})
	}
	first := s.sends[0]
	s.sends = s.sends[1:]
	return first
}

func (n *node) getState() (term int, isLeader bool) {
	return n.raft.Interface().(interface{ GetState() (int, bool) }).GetState()
}

// propose offers a new command. `accepted` may be nil.
func (n *node) propose(accepted func(command, index int)) {
	command := firstCommand + world.commands
	world.commands++
	n.ask("Start", func() {
		raft := n.raft.Interface().(interface{ Start(any) (int, int, bool) })
		index, term, isLeader := raft.Start(command)
		if !isLeader {
			return
		}
		n.observe(Current())
		if index > 0 {
			n.checkIndex(command, index, methodSite("Start"))
		}
		if !world.layout.IsRenumbered {
			n.write("propose", fmt.Sprintf(`,"index":%d,"term":%d,"command":%d`, index, term, command),
				methodSite("Start").trail())
		}
		if accepted != nil {
			accepted(command, index)
		}
	})
}

// checkIndex compares all that services are told about one command. The checker does that itself if
// it has the log, and the log has the same indexes.
func (n *node) checkIndex(command, index int, where *site) {
	told, isTold := world.indexes[command]
	isJudged := !world.isProbe && (world.layout.Terms == nil || world.layout.IsRenumbered) && !isAllowed("start-index")
	if isJudged && isTold && told != index {
		advise("Start and each ApplyMsg must give a command the same index, also after a snapshot. " +
			"To go on without that, pass --allow start-index.")
		fmt.Fprintf(output, "hunt detail: Start is at %s\n", methodSite("Start").place())
		failAt(where.calls, "Node %d gives a command the index %d, but a service has been told %d", n.id, index, told)
	}
	world.indexes[command] = index
}

// serve reads applyCh. Like the course's tester, it calls Raft between two reads.
func (n *node) serve() {
	task := Current()
	for !n.hasStopped {
		if delay := world.faults.readerDelay; delay > 0 && chance(50) {
			task.delay(upTo(delay))
		}
		message, isOpen := n.applyCh.Recv()
		if task.Resume(); !isOpen {
			return
		}
		task.work = 0
		sender := n.sender()
		switch valid := message.FieldByName("CommandValid"); {
		case key(message.FieldByName("SnapshotValid")) == "true":
			n.offerSnapshot(message, sender)
		case !valid.IsValid():
			// The ApplyMsg of the years before 2018.
			n.apply(number(message.FieldByName("Index")), number(open(message.FieldByName("Command"))), sender)
		case valid.Bool():
			n.apply(number(message.FieldByName("CommandIndex")), number(open(message.FieldByName("Command"))), sender)
		}
	}
}

func (n *node) apply(index, command int, sender *site) {
	if world.applies++; world.applies > 10*callsMax {
		advise("Raise lastApplied for each entry that you send.")
		failAt(sender.calls, "Node %d applies entries without end", n.id)
	}
	logIndex, fields := index, ""
	if isCommand(command) {
		n.checkIndex(command, index, sender)
		world.applied[index], n.lastCommand = command, command
		fields = fmt.Sprintf(`,"command":%d`, command)
	}
	if world.layout.IsRenumbered {
		logIndex = world.logIndexes[command]
	}
	// Some labs also send their dummy entry, which the course's tester stores and never looks at.
	if logIndex > 0 || fields != "" {
		n.write("apply", fmt.Sprintf(`,"index":%d%s`, logIndex, fields), sender.trail())
	}
	n.applied = index
	if interval := world.faults.snapshotInterval; interval > 0 && index > 0 && (index+n.id)%interval == 0 {
		n.takeSnapshot(index)
	}
}

func (n *node) takeSnapshot(index int) {
	if raft, ok := n.raft.Interface().(interface{ Snapshot(int, []byte) }); ok {
		raft.Snapshot(index, snapshotUpTo(index))
		n.observe(Current())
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

func (n *node) offerSnapshot(message reflect.Value, sender *site) {
	index, term := number(message.FieldByName("SnapshotIndex")), number(message.FieldByName("SnapshotTerm"))
	snapshot := message.FieldByName("Snapshot").Bytes()
	raft, isOffer := n.raft.Interface().(interface{ CondInstallSnapshot(int, int, []byte) bool })
	if !isOffer || raft.CondInstallSnapshot(term, index, snapshot) {
		n.observe(Current())
		n.restore(snapshot, index, sender)
	}
}

// restore loads a snapshot that is said to end at `claimed`, which may be absent.
func (n *node) restore(snapshot []byte, claimed int, sender *site) {
	var index int
	if gob.NewDecoder(bytes.NewReader(snapshot)).Decode(&index) != nil || !bytes.HasPrefix(snapshot, snapshotUpTo(index)) {
		advise("Pass the bytes that Snapshot has got to each later save and to InstallSnapshot, also after a restart.")
		failAt(sender.calls, "Node %d gave its service a snapshot of %d bytes, which no service has made",
			n.id, len(snapshot))
	} else if claimed != absent && claimed != index {
		advise("Change a snapshot and its index together, and read both under one lock.")
		failAt(sender.calls, "Node %d gave its service the snapshot up to entry %d, but with SnapshotIndex %d",
			n.id, index, claimed)
	}
	n.applied = index
	if world.layout.IsRenumbered {
		index = world.logIndexes[world.applied[index]]
	}
	n.write("apply-snapshot", fmt.Sprintf(`,"index":%d`, index), sender.trail())
}

// isApplied reports whether all nodes that reach a majority have applied a command.
func isApplied(command int) bool {
	index := world.indexes[command]
	return world.applied[index] == command && all(reachable(), func(n *node) bool { return n.applied >= index })
}

// awaitLeader asks the nodes as the course's tester does, and returns the latest leader and its term.
func awaitLeader() (*node, int) {
	var leader *node
	latest := 0
	for deadline := time.Now().Add(recoveryTimeMax); leader == nil; {
		for _, n := range reachable() {
			if n.failIfBlocked(lockTimeMax); n.isServing() && len(n.asking) == 0 {
				n.ask("GetState", func() {
					if term, isLeader := n.getState(); isLeader && term >= latest {
						leader, latest = n, term
					}
				})
			}
		}
		if Sleep(50 * time.Millisecond); leader == nil && time.Now().After(deadline) {
			giveUp("GetState names no leader")
		}
	}
	return leader, latest
}
