//go:build go1.25

package huntsim

// The probe is a run in which the truth is known from the course's interface alone. It records the
// nodes and their messages, so that guesses about them can be tested. It never fails: it stops, and
// leaves the finding to the seeds.
//
// The first leader's reign has no faults. That leader is then cut off while all logs are equal,
// because only a second term tells a term from a constant, and makes a leader send its snapshot.

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"time"
)

// evidence is what the probe has seen.
type evidence struct {
	// A node before any election, and the nodes whenever the cluster is at rest.
	initial *record
	samples []sample
	calls   []*exchange
	reigns  []*reign
	// Requests that no correct node accepts: those of a past term, and one that is beyond the log.
	stale, unmatched []*exchange
	// The term of the node that has got them.
	refuserTerm int

	// The leader around its call of Snapshot, and the last command in that snapshot.
	beforeSnapshot, afterSnapshot *record
	snapshotCommand               int
}

// A sample is a node together with the answer of its GetState.
type sample struct {
	*record
	id, term int
	isLeader bool
	// The reign whose commands the node should all have by now, or nil.
	reign *reign
	// The last command that the node has applied.
	applied int
}

// An exchange is a call. Its reply is nil if it has failed.
type exchange struct {
	method              string
	from, to            int
	sender, args, reply *record
	original            reflect.Value
}

// A reign is the time of one leader.
type reign struct {
	leader, term int
	commands     []int
	// The calls until the leader was known, those while it got commands, and those at rest.
	election, busy, idle []*exchange
	// The leader when it has committed `commandsAhead` more commands, has not applied all of them,
	// and has appended another. It may be nil.
	ahead *record
}

// callsRecordedMax bounds the probe of a lab that sends without a pause.
const callsRecordedMax = 5_000

// The numbers of commands differ, so that no index can be mistaken for a term or for another index.
const firstCommands, secondCommands, commandsAfterSnapshot = 11, 9, 3

// A service that stops still takes the first of these, and an applier may count the second as
// applied before its send blocks.
const commandsAhead = 3

var (
	seen          evidence
	probeSnapshot = []byte("none yet")
)

// reportLayout may be called several times. The last line counts.
func reportLayout() {
	guessLayout()
	encoded, _ := json.Marshal(world.layout)
	fmt.Fprintf(output, "hunt probe: %s\n", encoded)
	output.Flush()
}

func endProbe() {
	reportLayout()
	end(0)
}

func probe() {
	defer endProbe()
	startAll()
	first := lead(firstCommands)
	old := world.nodes[first.leader]
	world.layout.HasPersistence = old.disk.RaftStateSize() > 0

	separate(old.id)
	second := lead(secondCommands)
	leader := world.nodes[second.leader]
	if len(second.commands) == secondCommands && leader.lastCommand == second.commands[secondCommands-1] {
		leader.probeSnapshots(second.commands[secondCommands-1-commandsAfterSnapshot])
	}
	separate()
	Sleep(2 * time.Second)
	old.sample(nil)
	probeRefusals(first, second)
	leader.probeCommit(second)
}

// lead waits for a leader among the nodes that reach each other, and gives it commands.
func lead(commands int) *reign {
	calls := len(seen.calls)
	newCalls := func() []*exchange {
		recent := slices.Clip(seen.calls[calls:])
		calls = len(seen.calls)
		return recent
	}
	leader, term := awaitLeader()
	// The first leader may lose its office to a rival whose timer has fired at the same time.
	for range 5 {
		Sleep(300 * time.Millisecond)
		earlier := term
		if leader, term = awaitLeader(); term == earlier {
			break
		}
	}
	r := &reign{leader: leader.id, term: term, election: newCalls()}
	seen.reigns = append(seen.reigns, r)
	// A lab that fails within Start has begun to write it.
	hadLog := world.layout.HasLog
	world.layout.HasLog = true
	for range commands {
		leader.propose(func(command, index int) {
			if index > 0 {
				r.commands = append(r.commands, command)
			}
		})
		Sleep(40 * time.Millisecond)
	}
	world.layout.HasLog = hadLog || len(r.commands) > 0 || len(leader.asking) > 0
	within(5*time.Second, func() bool { return len(r.commands) == 0 || isApplied(slices.Max(r.commands)) })
	Sleep(300 * time.Millisecond)
	r.busy = newCalls()
	Sleep(500 * time.Millisecond)
	r.idle = newCalls()
	for _, n := range reachable() {
		n.sample(r)
	}
	// What was seen is no evidence about this reign if another has begun meanwhile.
	if slices.ContainsFunc(seen.samples, func(it sample) bool { return it.reign == r && it.term != r.term }) {
		r.busy, r.idle = nil, nil
		for position := range seen.samples {
			if seen.samples[position].reign == r {
				seen.samples[position].reign = nil
			}
		}
	}
	return r
}

func (n *node) sample(during *reign) {
	n.ask("GetState", func() {
		term, isLeader := n.getState()
		seen.samples = append(seen.samples, sample{recordOf(n.raft), n.id, term, isLeader, during, n.lastCommand})
	})
	within(time.Second, func() bool { return len(n.asking) == 0 })
}

func (n *node) probeSnapshots(command int) {
	// Before 2021, each student made up an interface for snapshots.
	if _, ok := world.make.Type().In(3).Elem().FieldByName("SnapshotValid"); !ok {
		return
	}
	index, bytes := world.indexes[command], n.disk.RaftStateSize()
	seen.beforeSnapshot, seen.snapshotCommand = recordOf(n.raft), command
	probeSnapshot = snapshotUpTo(index)
	// A lab that fails within Snapshot has begun to write it.
	world.layout.HasSnapshots = true
	n.ask("Snapshot", func() { n.takeSnapshot(index) })
	if Sleep(300 * time.Millisecond); len(n.asking) == 0 {
		seen.afterSnapshot = recordOf(n.raft)
		world.layout.HasSnapshots = n.disk.SnapshotSize() > 0 || n.disk.RaftStateSize() < bytes
		world.layout.WrapsSnapshot = n.disk.SnapshotSize() > 0 && !slices.Equal(n.disk.ReadSnapshot(), probeSnapshot)
	}
}

// probeRefusals shows what a refusal looks like. It comes late, since a follower may not survive it.
func probeRefusals(first, second *reign) {
	follower := world.nodes[3-first.leader-second.leader]
	deliver := func(model *exchange, args reflect.Value) (delivered []*exchange) {
		follower.ask(model.method, func() {
			seen.refuserTerm, _ = follower.getState()
			h := world.handlers[model.method]
			reply := h.newReply()
			h.run(follower, args, reply)
			delivered = []*exchange{{method: model.method, reply: recordOf(reply)}}
		})
		within(time.Second, func() bool { return len(follower.asking) == 0 })
		return delivered
	}
	var repeated []string
	for _, old := range slices.Backward(slices.Concat(first.election, first.busy)) {
		if old.from == first.leader && !slices.Contains(repeated, old.method) {
			repeated = append(repeated, old.method)
			seen.stale = append(seen.stale, deliver(old, old.original)...)
		}
	}
	reportLayout()
	for _, model := range slices.Backward(second.busy) {
		known := world.layout.RPCs[model.method]
		if known == nil || known.Entries == nil || model.from != second.leader {
			continue
		}
		if prev := known.Index.in(model.original); prev.CanSet() && (prev.CanInt() || prev.CanUint()) {
			prev.Set(reflect.ValueOf(number(prev) + 100).Convert(prev.Type()))
			seen.unmatched = deliver(model, model.original)
			return
		}
	}
}

// probeCommit tells commitIndex from lastApplied and from the end of the log, which are all equal at
// rest. It comes last, since the leader's service stops for good.
func (n *node) probeCommit(r *reign) {
	if len(r.commands) == 0 {
		return
	}
	n.hasStopped = true
	for range commandsAhead {
		command := absent
		n.propose(func(accepted, _ int) { command = accepted })
		// Only the leader can have told a follower to apply it. One that is held up by its own
		// service never does, and then gives no evidence.
		hasApplied := func(follower *node) bool { return follower.lastCommand == command }
		if !within(time.Second, func() bool { return slices.ContainsFunc(world.nodes, hasApplied) }) {
			return
		}
	}
	Sleep(300 * time.Millisecond)
	n.propose(func(int, int) {
		ahead := recordOf(n.raft)
		if term, _ := n.getState(); term == r.term {
			r.ahead = ahead
		}
	})
	within(time.Second, func() bool { return len(n.asking) == 0 })
}

// recordCall returns a function that records the reply.
func recordCall(c *call, args reflect.Value) func(reply reflect.Value) {
	if !world.isProbe || len(seen.calls) >= callsRecordedMax {
		return func(reflect.Value) {}
	}
	copied := c.handler.copyOf(args)
	it := &exchange{c.handler.Name, c.from.id, c.to, recordOf(c.from.raft), recordOf(copied), nil, copied}
	seen.calls = append(seen.calls, it)
	return func(reply reflect.Value) { it.reply = recordOf(reply) }
}
