//go:build go1.25

package huntsim

// Reads a node's state from its fields, and writes it to the trace.

import (
	"bytes"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"time"
	"unsafe"
)

// A layout says where a lab keeps the state of Figure 2.
type layout struct {
	lock, term, vote, role, commit, match, next *field
	// The log is a slice of entries, or a slice of terms beside one of commands.
	log, commands, entryTerm, entryCommand *field
	// The role for each value of a field that is a number or a string.
	roles map[string]string
	// Whether the field is instead a flag for the leader, or the leader's ID.
	hasLeaderFlag, hasLeaderID bool
}

func findLayout(raft reflect.Type, hasLog bool, questions *questionnaire) (l layout) {
	fields := fieldsOf(raft)
	numbers, lists := only(fields, isNumber), only(fields, isSliceOf(isNumber))
	l.lock = find("lock", only(fields, func(kind reflect.Type) bool {
		return kind == reflect.TypeFor[Mutex]() || kind == reflect.TypeFor[RWMutex]()
	}))
	l.term = questions.need("currentTerm", "Raft", numbers)
	l.vote = questions.need("votedFor", "Raft", numbers)
	l.role = questions.need("role", "Raft", only(fields, func(kind reflect.Type) bool {
		return isNumber(kind) || isBool(kind) || kind.Kind() == reflect.String
	}))
	switch {
	case l.role == nil:
	case isBool(l.role.kind) || l.role.isSpelled(leaderFlag):
		l.hasLeaderFlag = true
	case isNumber(l.role.kind) && l.role.isSpelled(leaderID):
		l.hasLeaderID = true
	default:
		l.roles = findRoles(l.role.kind, questions)
	}
	if !hasLog {
		return l
	}
	l.commit = questions.need("commitIndex", "Raft", numbers)
	l.match, l.next = find("matchIndex", lists), find("nextIndex", lists)
	logs := only(fields, isSliceOf(isEntry))
	if len(logs) == 0 {
		logs = slices.DeleteFunc(lists, func(it *field) bool { return it == l.match || it == l.next })
	}
	if l.log = questions.need("log", "Raft", logs); l.log == nil {
		return l
	}
	if entry := l.log.kind.Elem(); isNumber(entry) {
		l.commands = find("commands", only(fields, isSliceOf(isCommand)))
	} else {
		l.entryTerm = questions.need("entryTerm", pointee(entry).Name(), only(fieldsOf(entry), isNumber))
		l.entryCommand = find("entryCommand", only(fieldsOf(entry), isCommand))
	}
	return l
}

var (
	roleNames = []string{"precandidate", "follower", "candidate", "leader"}
	roleWord  = regexp.MustCompile(`(pre)?cand[a-z]*?(ate|$)|follow(er)?|lead(er)?`)
)

// findRoles looks for constants whose names differ only in the role, such as StateFollower and
// StateLeader. That tells them from others, such as NoLeader.
func findRoles(kind reflect.Type, questions *questionnaire) map[string]string {
	isString := kind.Kind() == reflect.String
	families := map[string]map[string]string{}
	for name, value := range world.constants {
		constant := reflect.TypeOf(value)
		isUntyped := constant.PkgPath() == "" && (constant.Kind() == reflect.String) == isString
		if role := roleIn(name); role != "" && (constant == kind || isUntyped) {
			family := roleWord.ReplaceAllString(plain(name), "")
			if families[family] == nil {
				families[family] = map[string]string{}
			}
			families[family][role] = max(families[family][role], name)
		}
	}
	var names map[string]string
	for _, family := range slices.Sorted(maps.Keys(families)) {
		if len(families[family]) > max(len(names), 1) {
			names = families[family]
		}
	}
	roles := map[string]string{}
	for _, role := range roleNames {
		name := append(slices.Clone(world.settings.Names[role]), names[role])[0]
		_, err := strconv.Atoi(name)
		if value, isConstant := world.constants[name]; isConstant {
			roles[roleKey(reflect.ValueOf(value))] = role
		} else if name != "" && (isString || err == nil) {
			roles[name] = role
		} else if !isString && role != "precandidate" {
			questions.askForRole(role)
		}
	}
	return roles
}

func (q *questionnaire) askForRole(role string) {
	q.ask("--name " + role + "=VALUE  for the constant, number or string that stands for this role")
}

// roleIn returns the role that a name or a value spells, or "".
func roleIn(name string) string {
	word := roleWord.FindString(plain(name))
	for _, role := range roleNames {
		if word != "" && word[0] == role[0] {
			return role
		}
	}
	return ""
}

func roleKey(value reflect.Value) string {
	if value.Kind() == reflect.String {
		return value.String()
	}
	return strconv.Itoa(number(value, -1))
}

func (l *layout) roleOf(n *node) string {
	value := l.role.in(n.raft)
	if l.hasLeaderFlag || l.hasLeaderID {
		if (l.hasLeaderFlag && value.IsValid() && !value.IsZero()) || (l.hasLeaderID && number(value, -1) == n.id) {
			return "leader"
		}
		return "follower"
	}
	key := roleKey(value)
	role, isKnown := l.roles[key]
	if !isKnown {
		// A field that has not been set yet, or a state of the lab's own such as "stopped".
		if role = roleIn(key); role == "" {
			role = "follower"
		}
		l.roles[key] = role
	}
	return role
}

// An entry's command is 0 unless it is one of the service's.
type entry struct{ term, command int }

func commandIn(value reflect.Value) int {
	if value.Kind() == reflect.Interface && value.Elem().Kind() == reflect.Int {
		return max(number(value.Elem(), 0), 0)
	}
	return 0
}

func (l *layout) entries(raft reflect.Value) []entry {
	log, commands := l.log.in(raft), l.commands.in(raft)
	if !log.IsValid() {
		return nil
	}
	entries := make([]entry, log.Len())
	for position := range entries {
		if element := log.Index(position); l.entryTerm != nil {
			entries[position] = entry{number(l.entryTerm.in(element), 0), commandIn(l.entryCommand.in(element))}
		} else if entries[position].term = number(element, 0); commands.IsValid() && position < commands.Len() {
			entries[position].command = commandIn(commands.Index(position))
		}
	}
	return entries
}

// memory returns the bytes of a slice. Comparing them is far faster than reading its elements.
func memory(slice reflect.Value) []byte {
	if !slice.IsValid() {
		return nil
	}
	return unsafe.Slice((*byte)(slice.UnsafePointer()), slice.Len()*int(slice.Type().Elem().Size()))
}

// scalars are the parts of a state that are compared as a whole. Indexes count from 1.
type scalars struct {
	term, vote, commit, base, baseTerm, snapshotBytes int
	role                                              string
}

// A view is what the trace has last said about a node.
type view struct {
	scalars
	isKnown     bool
	hasReceived bool
	memory      [4][]byte
	first       int
	entries     []entry
}

func (n *node) scalars() scalars {
	l, found := &world.layout, &world.settings.Lab
	now := scalars{term: number(l.term.in(n.raft), 0), vote: number(l.vote.in(n.raft), -1), role: l.roleOf(n),
		commit: number(l.commit.in(n.raft), 0) + found.Shift}
	// Any number that is no node's stands for no vote.
	if now.vote < 0 || now.vote >= len(world.nodes) {
		now.vote = -1
	}
	if found.HasSnapshots && l.log != nil {
		now.base = max(found.SnapshotIndex.read(n.raft)+found.SnapshotShift, 0)
		now.baseTerm = found.SnapshotTerm.read(n.raft)
		now.snapshotBytes = n.disk.SnapshotSize()
	}
	return now
}

// observe writes the node's state if it has changed, or if a message has arrived. It does nothing
// while the lock is held, because the state may be half changed. `unlocker` has just released it.
func (n *node) observe(unlocker *Task) {
	l, seen := &world.layout, &n.view
	if world.isProbe || !n.isUp || !n.raft.IsValid() || (n.lock != nil && n.lock.isLocked) {
		return
	}
	now := n.scalars()
	isChanged := !seen.isKnown || now != seen.scalars
	isLogChanged := !seen.isKnown || now.base != seen.base
	for position, list := range [...]*field{l.log, l.commands, l.match, l.next} {
		if current := memory(list.in(n.raft)); !bytes.Equal(current, seen.memory[position]) {
			seen.memory[position] = append(seen.memory[position][:0], current...)
			isChanged, isLogChanged = true, isLogChanged || position < 2
		}
	}
	if !isChanged && !seen.hasReceived {
		return
	}
	// A handler may change the state under another lock than the main one.
	if isChanged && unlocker != nil {
		unlocker.writeReceipt()
	}
	line := fmt.Appendf(nil, `,"term":%d,"role":"%s"`, now.term, now.role)
	if l.vote != nil {
		line = fmt.Appendf(line, `,"votedFor":%d`, now.vote)
	}
	if l.commit != nil {
		line = fmt.Appendf(line, `,"commitIndex":%d`, now.commit)
	}
	if now.role == "leader" {
		line = appendIndexes(appendIndexes(line, "matchIndex", l.match.in(n.raft)), "nextIndex", l.next.in(n.raft))
	}
	if now.base > 0 {
		line = fmt.Appendf(line, `,"snapshotBytes":%d`, now.snapshotBytes)
	}
	if l.log != nil && (isLogChanged || now.baseTerm != seen.baseTerm) {
		line = n.appendLog(line, now)
	}
	place := ""
	if unlocker != nil {
		unlocker.unlockedAt = nearCallers()
		place = unlocker.unlockedAt.place()
	}
	old := seen.scalars
	seen.scalars, seen.isKnown, seen.hasReceived = now, true, false
	n.write("state", string(line), place)
	if now.role != old.role || now.term != old.term {
		n.hasChangedRole()
	}
}

func appendIndexes(line []byte, name string, list reflect.Value) []byte {
	if !list.IsValid() || list.Len() != len(world.nodes) {
		return line
	}
	line = append(line, `,"`+name+`":[`...)
	for position := range list.Len() {
		line = append(strconv.AppendInt(line, int64(number(list.Index(position), 0)+world.settings.Lab.Shift), 10), ',')
	}
	return append(line[:len(line)-1], ']')
}

// appendLog adds the entries from the first that differs from the trace's.
func (n *node) appendLog(line []byte, now scalars) []byte {
	seen, found := &n.view, &world.settings.Lab
	entries, first := world.layout.entries(n.raft), found.FirstIndex
	if now.base > 0 {
		line = fmt.Appendf(line, `,"lastIncludedIndex":%d,"lastIncludedTerm":%d`, now.base, max(now.baseTerm, 0))
		if found.TrimsLog {
			first = now.base + found.FirstAfterSnapshot
		}
	}
	// A dummy entry is no part of the log.
	if dummies := now.base + 1 - first; dummies > 0 {
		entries, first = entries[min(dummies, len(entries)):], now.base+1
	}
	same := 0
	for seen.isKnown && first == seen.first && same < min(len(entries), len(seen.entries)) &&
		entries[same] == seen.entries[same] {
		same++
	}
	line = fmt.Appendf(line, `,"firstIndex":%d,"log":[`, first+same)
	for _, entry := range entries[same:] {
		if entry.command > 0 {
			line = fmt.Appendf(line, `{"term":%d,"command":%d},`, entry.term, entry.command)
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

// writeReceipt writes the message that the task has brought, unless that has been done. Waiting
// until it has the lock puts the message right before the state that it leads to.
func (t *Task) writeReceipt() {
	if t.pendingReceipt != "" && t.node.isUp {
		t.node.write("recv", t.pendingReceipt, "")
		t.pendingReceipt, t.node.view.hasReceived = "", true
	}
}
