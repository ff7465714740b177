//go:build go1.25

package huntsim

// What the probe has found out about a lab, and how a node's state is read with it.

import (
	"reflect"
	"slices"
)

// A layout says how far a lab has got, and where it keeps the variables of Figure 2.
type layout struct {
	HasLog, HasPersistence, HasSnapshots bool
	// Whether it saves a snapshot in a form of its own, which only it can give to the service.
	WrapsSnapshot bool

	Lock, Timer, Term, Vote, Role, Commit *field
	// The role for each key of the field. Any other key stands for a follower, or for a leader if
	// the probe has never seen one.
	Roles map[string]string
	// Whether the field has the leader's ID instead.
	HasLeaderID bool

	// Columns.
	Terms, Commands, Match, Next *field
	// The index of the log's first element before any snapshot: 0 if that is a dummy entry.
	FirstIndex int
	// Whether the service's indexes differ from the log's, because they leave out no-op entries.
	IsRenumbered bool

	// The last entry of the snapshot.
	SnapshotIndex, SnapshotTerm *field
	// Whether a snapshot shortens the list, and where that then begins, counted from its last entry.
	TrimsLog           bool
	FirstAfterSnapshot int

	// By the names of their handlers.
	RPCs map[string]*rpc
	Gaps []gap
	// The variables that are read from a field with an unusual name, as arguments of --name.
	Guesses []string
}

// A gap is something that the hunt cannot read.
type gap struct {
	// What the trace lacks for it: one of the parts below, or a variable of Figure 2.
	Part string
	// The reason, and the name that would close the gap.
	Text string
}

const (
	// Without the terms, the roles or the messages, only the course's interface is left.
	partMessages  = "messages"
	partLog       = "log"
	partSnapshots = "snapshots"
)

func (l *layout) lacks(part string) bool {
	return slices.ContainsFunc(l.Gaps, func(it gap) bool { return it.Part == part })
}

// narrow removes all that depends on a gap, because half of the evidence would accuse correct code.
func (l *layout) narrow(seed uint64) {
	lacksLog := l.lacks(partLog) || l.lacks(partMessages)
	// A log can be read until its first snapshot, so the seeds take turns.
	if l.lacks(partSnapshots) && !lacksLog {
		lacksLog = seed%2 == 1
		l.HasSnapshots = lacksLog
	}
	if lacksLog {
		l.Terms, l.Commands, l.Commit, l.Match, l.Next, l.SnapshotIndex = nil, nil, nil, nil, nil, nil
		l.IsRenumbered = false
		for name, it := range l.RPCs {
			it.Index, it.IndexTerm, it.Commit, it.Entries = nil, nil, nil, nil
			if it.Kind == "InstallSnapshot" {
				delete(l.RPCs, name)
			}
		}
	}
	if l.lacks(partMessages) {
		l.Term, l.Vote, l.Role, l.RPCs = nil, nil, nil, nil
	}
}

// scalars are the parts of a state that are compared as a whole. Indexes count from 1.
type scalars struct {
	term, vote, commit, base, baseTerm, snapshotBytes int
	role                                              string
	// Only a leader has these.
	match, next [nodesMax]int
}

// An entry's command is 0 unless it is one of the service's.
type entry struct{ term, command int }

// scalars reports false if the node has taken a variable out of the channel that holds it.
func (l *layout) scalars(n *node) (now scalars, ok bool) {
	for _, variable := range [...]*field{l.Term, l.Vote, l.Role, l.Commit, l.Terms} {
		if variable.in(n.raft).Kind() == reflect.Chan {
			return now, false
		}
	}
	term := number(l.Term.in(n.raft))
	now = scalars{term: max(term, 0), vote: -1, role: l.roleOf(n), commit: l.Commit.count(n.raft)}
	if l.Vote != nil {
		now.vote = voteFor(number(l.Vote.in(n.raft)) + l.Vote.Shift)
	}
	if l.SnapshotIndex != nil {
		now.base, now.baseTerm = l.SnapshotIndex.count(n.raft), l.SnapshotTerm.count(n.raft)
		now.snapshotBytes = n.disk.SnapshotSize()
	}
	if now.role == "leader" {
		now.match, now.next = l.Match.perPeer(n.raft), l.Next.perPeer(n.raft)
	}
	return now, term != absent
}

// voteFor takes any number that is no node's for no vote.
func voteFor(id int) int {
	if id < 0 || id >= len(world.nodes) {
		return -1
	}
	return id
}

func (f *field) perPeer(raft reflect.Value) (indexes [nodesMax]int) {
	if f != nil {
		values := f.column(raft)
		for peer := range world.nodes {
			indexes[peer] = max(values.of(peer)+f.Shift, 0)
		}
	}
	return indexes
}

func (l *layout) roleOf(n *node) string {
	value := l.Role.in(n.raft)
	if l.HasLeaderID {
		if number(value) == n.id {
			return "leader"
		}
		return "follower"
	}
	if role, isKnown := l.Roles[key(value)]; isKnown {
		return role
	}
	for _, role := range l.Roles {
		if role == "leader" {
			return "follower"
		}
	}
	return "leader"
}

func (l *layout) entries(raft reflect.Value) []entry {
	terms, commands := l.Terms.column(raft).values, l.Commands.column(raft).values
	entries := make([]entry, len(terms))
	for position, term := range terms {
		entries[position].term = max(term, 0)
		if position < len(commands) && isCommand(commands[position]) {
			entries[position].command = commands[position]
		}
	}
	return entries
}
