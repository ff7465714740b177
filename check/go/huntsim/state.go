//go:build go1.25

package huntsim

// Follows a node's state, and writes it to the trace.
//
// The state is read after each assignment, which shows where each variable was written. It goes
// into the trace only when its writer has finished a step, because until then it may be half changed.

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"time"
)

type state struct {
	scalars
	// The elements of the lab's list.
	entries []entry
}

// The variables whose writers are told apart, as the trace names them.
var variables = [...]string{"role", "term", "votedFor", "log", "commitIndex", "matchIndex", "nextIndex",
	"snapshotBytes"}

// writes has a site for each of the variables.
type writes [len(variables)]*site

// A view is what the trace has last said about a node.
type view struct {
	scalars
	isKnown bool
	// The log without its dummy entry, and the index of its first entry.
	entries []entry
	first   int
}

// A draft is a node's latest state, which the trace may not have yet.
type draft struct {
	state
	isRead bool
	memory [2][]byte
	// Whether anything has been assigned since the log was read.
	hasAssignment bool
	// The task that has changed it since the trace's, and where.
	writer *Task
	writes writes
	// Where the node has handled a message, if a state is due even without a change.
	handledAt *site
}

// Wrote follows each assignment to a field.
func (t *Task) Wrote() {
	if t == nil || t != scheduler.current || t.node == nil {
		return
	}
	t.node.draft.hasAssignment = true
	t.node.notice(t)
	for _, it := range t.node.answers {
		it.notice(t)
	}
}

func (n *node) isReadable() bool {
	return !world.isProbe && n.isServing() && world.layout.Term != nil
}

// notice reads the state, and puts any change down to the task.
func (n *node) notice(t *Task) {
	if !n.isReadable() {
		return
	}
	n.noticeTimeout(t)
	l, d := &world.layout, &n.draft
	scalars, ok := l.scalars(n)
	if !ok {
		return
	}
	now := state{scalars, d.entries}
	for position, column := range [...]*field{l.Terms, l.Commands} {
		list := column.in(n.raft)
		// A map has no bytes to compare.
		mayDiffer := list.Kind() == reflect.Map && (d.hasAssignment || list.Len() != len(d.entries))
		if current := memory(list); mayDiffer || !bytes.Equal(current, d.memory[position]) {
			d.memory[position] = append(d.memory[position][:0], current...)
			now.entries = nil
		}
	}
	d.hasAssignment = false
	isLogChanged := now.base != d.base || now.baseTerm != d.baseTerm
	if now.entries == nil {
		now.entries = l.entries(n.raft)
		isLogChanged = isLogChanged || !slices.Equal(now.entries, d.entries)
	}
	if d.isRead && now.scalars == d.scalars && !isLogChanged {
		return
	}
	n.finishOthersStep(t)
	if d.isRead {
		here := t.site()
		for position, isChanged := range [len(variables)]bool{now.role != d.role, now.term != d.term, now.vote != d.vote,
			isLogChanged, now.commit != d.commit, now.match != d.match, now.next != d.next,
			now.snapshotBytes != d.snapshotBytes} {
			if isChanged && here != nil {
				if d.writes[position] = here; n.unsaved[position] == nil {
					n.unsaved[position] = here
				}
			}
		}
		if isLogChanged && here != nil {
			n.logWrittenAt = here
		}
		// A handler may change the state without the main lock.
		t.writeReceipt()
	}
	d.state, d.isRead, d.writer = now, true, t
}

// finishOthersStep writes the state that another task has left, because this one now builds on it.
func (n *node) finishOthersStep(t *Task) {
	if other := n.draft.writer; other != nil && other != t && !n.isLockedBy(other) {
		n.writeState()
	}
}

// observe writes the state if that is due. The task is between two of its steps.
func (n *node) observe(t *Task) {
	if !n.isReadable() {
		return
	}
	n.notice(t)
	d := &n.draft
	if !d.isRead || (n.lock != nil && n.lock.isLocked) || (d.writer != nil && d.writer.isPassing) {
		return
	}
	// An unchanged state would say that the node has ignored a message that may still be in a queue.
	if d.writer != nil || (d.handledAt != nil && n.challenge == nil) {
		n.writeState()
	}
}

// pollState stands in for all of the above if the state cannot be read.
func (n *node) pollState() {
	for {
		term, isLeader := n.getState()
		n.draft.scalars = scalars{term: max(term, 0), role: "follower"}
		if isLeader {
			n.draft.role = "leader"
		}
		if !n.view.isKnown || n.draft.scalars != n.view.scalars {
			n.draft.handledAt = methodSite("GetState")
			n.writeState()
		}
		Sleep(20 * time.Millisecond)
	}
}

func (n *node) writeState() {
	l, d, old := &world.layout, &n.draft, n.view.scalars
	line := fmt.Appendf(nil, `,"term":%d,"role":"%s"`, d.term, d.role)
	if l.Vote != nil {
		line = fmt.Appendf(line, `,"votedFor":%d`, d.vote)
	}
	if l.Commit != nil {
		line = fmt.Appendf(line, `,"commitIndex":%d`, d.commit)
	}
	if d.role == "leader" && l.Match != nil {
		line = appendIndexes(line, "matchIndex", d.match)
	}
	if d.role == "leader" && l.Next != nil {
		line = appendIndexes(line, "nextIndex", d.next)
	}
	if d.base > 0 {
		line = fmt.Appendf(line, `,"snapshotBytes":%d`, d.snapshotBytes)
	}
	if l.Terms != nil {
		line = n.appendLog(line)
	}
	place := d.handledAt.trail()
	if first := slices.IndexFunc(d.writes[:], func(it *site) bool { return it != nil }); first >= 0 && n.view.isKnown {
		place = d.writes[first].trail()
	}
	line = d.writes.appendPlaces(line)
	n.view.scalars, n.view.isKnown = d.scalars, true
	d.writer, d.writes, d.handledAt = nil, writes{}, nil
	n.write("state", string(line), place)
	if d.role != old.role || d.term != old.term {
		n.hasChangedRole()
	}
}

// appendPlaces says where each variable was written.
func (w *writes) appendPlaces(line []byte) []byte {
	opening := `,"written":{`
	for position, written := range w {
		if trail := written.trail(); trail != "" {
			line = fmt.Appendf(line, `%s"%s":%q`, opening, variables[position], trail)
			opening = ","
		}
	}
	if opening == "," {
		line = append(line, '}')
	}
	return line
}

func appendIndexes(line []byte, name string, indexes [nodesMax]int) []byte {
	line = append(line, `,"`+name+`":[`...)
	for _, index := range indexes[:len(world.nodes)] {
		line = append(strconv.AppendInt(line, int64(index), 10), ',')
	}
	return append(line[:len(line)-1], ']')
}

// appendLog adds the entries from the first that differs from the trace's, if any does.
func (n *node) appendLog(line []byte) []byte {
	l, now, seen := &world.layout, &n.draft, &n.view
	entries, first := now.entries, l.FirstIndex
	if now.base > 0 && l.TrimsLog {
		first = now.base + l.FirstAfterSnapshot
	}
	// A dummy entry is no part of the log.
	if dummies := now.base + 1 - first; dummies > 0 {
		entries, first = entries[min(dummies, len(entries)):], now.base+1
	}
	isComparable := seen.isKnown && first == seen.first
	same := 0
	for isComparable && same < min(len(entries), len(seen.entries)) && entries[same] == seen.entries[same] {
		same++
	}
	if isComparable && same == max(len(entries), len(seen.entries)) && now.baseTerm == seen.baseTerm {
		return line
	}
	if now.base > 0 {
		line = fmt.Appendf(line, `,"lastIncludedIndex":%d,"lastIncludedTerm":%d`, now.base, now.baseTerm)
	}
	line = fmt.Appendf(line, `,"firstIndex":%d,"log":[`, first+same)
	for position, entry := range entries[same:] {
		if entry.command > 0 {
			line = fmt.Appendf(line, `{"term":%d,"command":%d},`, entry.term, entry.command)
			world.logIndexes[entry.command] = first + same + position
		} else {
			line = fmt.Appendf(line, "%d,", entry.term)
		}
	}
	seen.first, seen.entries = first, entries
	return append(bytes.TrimSuffix(line, []byte(",")), ']')
}

// write adds an event to the trace. Each of its fields begins with a comma.
func (n *node) write(event, fields, place string) {
	if world.isProbe {
		return
	}
	if place != "" {
		fields += `,"at":` + strconv.Quote(place)
	}
	fmt.Fprintf(output, "{\"node\":%d,\"event\":\"%s\",\"time\":%d%s}\n", n.id, event,
		time.Since(world.began).Milliseconds(), fields)
}

// A receipt is a message that a task has brought to its node.
type receipt struct {
	fields    string
	at        *site
	isWritten bool
}

// writeReceipt writes the task's message, unless that has been done. Waiting until the task has the
// lock puts the message right before the state that it leads to.
func (t *Task) writeReceipt() {
	if it := t.receipt; it != nil && !it.isWritten && t.node.isUp {
		it.isWritten = true
		t.node.write("recv", it.fields, it.at.trail())
	}
}
