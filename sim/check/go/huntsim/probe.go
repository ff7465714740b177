//go:build go1.25

package huntsim

// The probe is a run without faults. It finds out how far the lab has got, and how it numbers its
// entries. It never fails: it stops, and leaves the finding to the seeds.

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"time"
)

// findings are the result of the probe.
type findings struct {
	HasLog, HasPersistence, HasSnapshots bool

	// What to add to the lab's indexes, so that the first entry has index 1.
	Shift int
	// The index of the log's first element before any snapshot: 0 if that is a dummy entry.
	FirstIndex int

	// Where the lab keeps the last entry of its snapshot, and what to add to that index.
	SnapshotIndex, SnapshotTerm *variable
	SnapshotShift               int
	// Whether a snapshot shortens the slice, and where that then begins, counted from its last entry.
	TrimsLog           bool
	FirstAfterSnapshot int
}

// A variable is a number in Raft, or in the first element of its log.
type variable struct {
	Field     *field
	IsInEntry bool
}

func (v *variable) read(raft reflect.Value) int {
	if v == nil {
		return 0
	}
	if v.IsInEntry {
		log := world.layout.log.in(raft)
		if !log.IsValid() || log.Len() == 0 {
			return 0
		}
		raft = log.Index(0)
	}
	return number(v.Field.in(raft), 0)
}

// The probe commits this many commands, and takes a snapshot of the first probeSnapshot. Neither
// can be mistaken for a term.
const probeCommands, probeSnapshot = 19, 13

func endProbe() {
	encoded, _ := json.Marshal(world.settings.Lab)
	fmt.Fprintf(output, "hunt probe: %s\n", encoded)
	end(0)
}

// probe looks at a request. An empty log ends at -1 if the first entry has index 0.
func (r *rpc) probe(args reflect.Value) {
	if r.kind == "RequestVote" && number(r.numbers[0].in(args), 0) < 0 {
		world.settings.Lab.Shift = 1
	}
}

func probe() {
	defer endProbe()
	found := &world.settings.Lab
	startAll()
	leader := awaitLeader()
	found.HasPersistence = leader.disk.RaftStateSize() > 0
	leader.checkRole()
	// A lab that fails within Start has begun to write it.
	found.HasLog = true
	var questions questionnaire
	world.layout = findLayout(leader.raft.Type(), true, &questions)
	if len(world.layout.entries(leader.raft)) == 0 {
		found.FirstIndex = 1
	}
	isAccepted := false
	for range probeCommands {
		leader = awaitLeader()
		leader.propose(func(_, index int) { isAccepted = isAccepted || index > 0 })
		Sleep(20 * time.Millisecond)
	}
	found.HasLog = isAccepted || len(world.indexes) > 0 || len(leader.asking) > 0
	within(5*time.Second, func() bool { return !found.HasLog || leader.applied >= probeCommands })
	found.HasPersistence = leader.disk.RaftStateSize() > 0
	if len(questions) == 0 && leader.applied >= probeCommands {
		found.FirstIndex = leader.firstIndex()
		leader.probeSnapshots()
	}
}

// checkRole compares the role that the hunt reads from a leader with the answer of GetState. A
// string that it does not know, or the wrong field, would make it accuse correct code.
func (n *node) checkRole() {
	l := &world.layout
	var questions questionnaire
	// The seeds ask for all missing names at once.
	if findLayout(n.raft.Type(), false, &questions); len(questions) > 0 {
		return
	}
	n.ask("GetState", func() {
		before := l.roleOf(n)
		_, isLeader := n.raft.Interface().(interface{ GetState() (int, bool) }).GetState()
		if !isLeader || before == "leader" || l.roleOf(n) == "leader" {
			return
		}
		questions.ask("--name role=FIELD  if " + l.role.Path + " is not the field of Raft with the role, or else")
		for _, role := range roleNames[1:] {
			questions.askForRole(role)
		}
		questions.refuseIfOpen()
	})
	within(time.Second, func() bool { return len(n.asking) == 0 })
}

// firstIndex returns the index of the log's first element, from where the last command is.
func (n *node) firstIndex() int {
	entries := world.layout.entries(n.raft)
	for position, entry := range slices.Backward(entries) {
		if index, isApplied := world.indexes[entry.command]; isApplied {
			return index - position
		}
	}
	return n.applied + 1 - len(entries)
}

// probeSnapshots finds the snapshot's variables by how a call of Snapshot changes them.
func (n *node) probeSnapshots() {
	found, log := &world.settings.Lab, world.layout.log
	var variables []*variable
	for _, member := range only(fieldsOf(n.raft.Type()), isNumber) {
		variables = append(variables, &variable{member, false})
	}
	if log != nil && isNumber(log.kind.Elem()) {
		variables = append(variables, &variable{&field{Path: "term"}, true})
	} else if log != nil {
		// Some labs keep the snapshot's index in the dummy entry's command.
		members := fieldsOf(log.kind.Elem())
		for _, member := range append(only(members, isNumber), only(members, isCommand)...) {
			variables = append(variables, &variable{member, true})
		}
	}
	before := map[*variable]int{}
	for _, candidate := range variables {
		before[candidate] = candidate.read(n.raft)
	}
	first, bytes, term := n.firstIndex(), n.disk.RaftStateSize(), 0
	if entries := world.layout.entries(n.raft); probeSnapshot-first < len(entries) && first <= probeSnapshot {
		term = entries[probeSnapshot-first].term
	}
	found.HasSnapshots = true
	n.ask("Snapshot", func() { n.takeSnapshot(probeSnapshot) })
	Sleep(200 * time.Millisecond)
	if len(n.asking) > 0 {
		return
	}
	found.TrimsLog, found.FirstAfterSnapshot = n.firstIndex() != first, n.firstIndex()-probeSnapshot
	found.HasSnapshots = n.disk.SnapshotSize() > 0 || found.TrimsLog || n.disk.RaftStateSize() < bytes
	if !found.HasSnapshots || log == nil {
		return
	}
	choose := func(name string, values ...int) *variable {
		for _, isInEntry := range []bool{false, true} {
			for _, value := range values {
				byField := map[*field]*variable{}
				var fields []*field
				for _, it := range variables {
					isNamed := slices.Contains(world.settings.Names[name], it.Field.Path)
					if isNamed || (it.IsInEntry == isInEntry && it.read(n.raft) == value && before[it] != value) {
						byField[it.Field], fields = it, append(fields, it.Field)
					}
				}
				if len(fields) == 1 {
					return byField[fields[0]]
				} else if chosen := find(name, fields); chosen != nil {
					return byField[chosen]
				}
			}
		}
		return nil
	}
	found.SnapshotIndex = choose("snapshotIndex", probeSnapshot-found.Shift, probeSnapshot, probeSnapshot+1)
	found.SnapshotTerm = choose("snapshotTerm", term)
	found.SnapshotShift = probeSnapshot - found.SnapshotIndex.read(n.raft)
	var questions questionnaire
	if found.SnapshotIndex == nil {
		questions.ask("--name snapshotIndex=FIELD  for the field of Raft with the snapshot's last index")
	}
	if found.SnapshotTerm == nil {
		questions.ask("--name snapshotTerm=FIELD  for the field of Raft with the term of the snapshot's last entry")
	}
	questions.refuseIfOpen()
}
