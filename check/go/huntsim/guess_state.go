//go:build go1.25

package huntsim

// Finds the variables of Figure 2 among the fields of Raft.

import (
	"reflect"
	"slices"
	"strings"
	"time"
)

// A trueLog is the log of the probe's last leader. It is nil if the log cannot be read.
type trueLog struct {
	// The term at each index, and the index of each command.
	terms   []int
	indexes map[int]int
}

// end returns the last index of a reign.
func (t *trueLog) end(r *reign) int {
	return t.indexes[r.commands[len(r.commands)-1]]
}

// settled returns the samples of the nodes that have applied all commands of their reign.
func settled() []sample {
	return where(seen.samples, func(it sample) bool {
		return it.reign != nil && len(it.reign.commands) > 0 && it.applied == slices.Max(it.reign.commands)
	})
}

func (l *layout) guessState() *trueLog {
	states := seen.states()
	lock := question{variable: "lock", records: states, paths: pathsIn(states, typesOf)}
	lock.fits = func(path string, _ int) bool {
		kind := pointee(lock.typeOf(path))
		return (kind == reflect.TypeFor[Mutex]() || kind == reflect.TypeFor[RWMutex]()) && !strings.Contains(path, "[")
	}
	lock.paths = where(lock.paths, func(path string) bool { return lock.fits(path, 0) })
	l.Lock = l.answer(lock)

	var terms []clue
	for _, it := range seen.samples {
		terms = append(terms, clue{it.record, it.term})
	}
	// These tell it from the term of the last entry.
	for _, r := range seen.reigns {
		for _, it := range r.lastRequests() {
			if !it.sender.isEmpty() {
				terms = append(terms, clue{it.sender, r.term})
			}
		}
	}
	l.Term = l.answer(numberQuestion("currentTerm", "Raft", partMessages, states, terms))
	l.guessRole(states)
	l.guessVote(states)
	l.guessTimer(states)
	if !l.HasLog {
		return nil
	}
	log := l.guessLog(states)
	if log == nil {
		return nil
	}
	l.guessCommit(states, log)
	l.Match, l.Next = l.guessProgress("matchIndex", 0, log), l.guessProgress("nextIndex", 1, log)
	if l.HasSnapshots {
		l.guessSnapshot(log)
	}
	return log
}

// guessRole learns the key of each role from GetState, and from the nodes that ask for votes.
func (l *layout) guessRole(states []*record) {
	rolesIn := func(path string) map[string]string {
		roles := map[string]string{}
		for _, it := range voteRequests() {
			if !it.sender.isEmpty() {
				roles[it.sender.keys[path]] = "candidate"
			}
		}
		roles[seen.initial.keys[path]] = "follower"
		for _, it := range seen.samples {
			if it.isLeader {
				roles[it.keys[path]] = "leader"
			} else if it.reign != nil {
				roles[it.keys[path]] = "follower"
			}
		}
		return roles
	}
	isID := func(path string) bool {
		return matches(leaderID, nameOf(path)) && seen.initial.number(path) != absent &&
			all(seen.samples, func(it sample) bool { return (it.number(path) == it.id) == it.isLeader })
	}
	q := question{variable: "role", owner: "Raft", part: partMessages, records: states, paths: pathsIn(states, keysOf)}
	q.fits = func(path string, _ int) bool {
		roles := rolesIn(path)
		leaders := where(seen.samples, func(it sample) bool { return it.isLeader })
		return isID(path) || (roles[seen.initial.keys[path]] == "follower" &&
			all(leaders, func(it sample) bool { return it.keys[path] == leaders[0].keys[path] }) &&
			all(seen.samples, func(it sample) bool { return (roles[it.keys[path]] == "leader") == it.isLeader }))
	}
	// A plain number with three values could also be a count of votes.
	q.isEvident = func(path string) bool {
		return len(seen.reigns) > 1 && len(rolesIn(path)) == len(roleNames) && !isPlainNumber(q.typeOf(path))
	}
	if l.Role = l.answer(q); l.Role == nil {
		return
	}
	l.HasLeaderID, l.Roles = isID(l.Role.Path), rolesIn(l.Role.Path)
	records := slices.Clip(states)
	for _, it := range seen.calls {
		records = append(records, it.sender)
	}
	for _, role := range roleNames {
		for _, value := range world.settings.Names[role] {
			l.Roles[givenKey(role, value, keysAt(l.Role.Path, records))] = role
		}
	}
}

func (l *layout) guessVote(states []*record) {
	q := numberQuestion("votedFor", "Raft", "votedFor", states, nil)
	// Some labs add 1, so that 0 can stand for no vote.
	q.shifts = []int{0, -1}
	q.fits = func(path string, shift int) bool {
		vote := func(of *record) int { return voteFor(of.number(path) + shift) }
		hasVoted := func(it *exchange) bool { return it.sender.isEmpty() || vote(it.sender) == it.from }
		// The deposed leader has had no part in the second term, so its old vote must be gone.
		isGone := func(it sample) bool {
			return len(seen.reigns) < 2 || it.id != seen.reigns[0].leader || it.term != seen.reigns[1].term ||
				vote(it.record) != it.id
		}
		return vote(seen.initial) == -1 && all(winningRequests(), hasVoted) && all(seen.samples, isGone)
	}
	l.Vote = l.answer(q)
}

// guessTimer finds the timer or the time that a follower keeps close to the present.
func (l *layout) guessTimer(states []*record) {
	q := question{variable: "electionTimer", records: states, paths: pathsIn(states, timersOf), isEvident: always}
	followers := where(seen.samples, func(it sample) bool { return it.reign != nil && !it.isLeader })
	q.fits = func(path string, _ int) bool {
		return all(followers, func(it sample) bool {
			distance, ok := it.timers[path]
			// The time of the last heartbeat is in the past, but that of the last election is more so.
			return ok && distance > -500*time.Millisecond && distance < silenceMax
		})
	}
	l.Timer = l.answer(q)
}

// guessLog finds the list that has the commands, and the terms that go with them.
func (l *layout) guessLog(states []*record) *trueLog {
	leaders := where(seen.samples, func(it sample) bool { return it.isLeader && it.reign != nil })
	if len(leaders) == 0 {
		l.lack(partLog, "The hunt cannot read the log, because no leader has lasted without faults. Correct that first.")
		return nil
	}
	last := leaders[len(leaders)-1]
	var commands []int
	termOf := map[int]int{}
	for _, it := range leaders {
		for _, command := range it.reign.commands {
			// The last leader must have its own commands and the applied ones, and may have the others.
			if termOf[command] = it.term; it.reign == last.reign || world.applied[world.indexes[command]] == command {
				commands = append(commands, command)
			}
		}
	}
	q := question{variable: "log", owner: "Raft", part: partLog, records: states, paths: pathsIn(states, columnsOf),
		isEvident: always, naming: listOf}
	// A leader has each command when it sends it, which a list of committed entries would not.
	q.fits = func(path string, _ int) bool {
		hasSent := func(it *exchange) bool {
			return all(commandsIn(it.args), func(sent int) bool { return slices.Contains(it.sender.columns[path].values, sent) })
		}
		stored := where(last.columns[path].values, isCommand)
		isStored := func(command int) bool { return slices.Contains(stored, command) }
		return slices.IsSorted(stored) && all(commands, isStored) && all(last.reign.busy, hasSent)
	}
	if len(world.settings.Names["commands"]) > 0 {
		q.variable = "commands"
	}
	if l.Commands = l.answer(q); l.Commands == nil {
		return nil
	}
	list := listOf(l.Commands.Path)
	stored := last.columns[l.Commands.Path].values
	if slices.ContainsFunc(stored, isCommand) {
		commands = where(stored, isCommand)
	}
	dummies := 0
	for path, initial := range seen.initial.columns {
		if listOf(path) == list {
			dummies = len(initial.values)
		}
	}
	l.FirstIndex = 1 - dummies
	log := &trueLog{indexes: map[int]int{}}
	for _, command := range commands {
		index := slices.Index(stored, command) + l.FirstIndex
		// The given list may hold its commands in a form of its own.
		if !slices.Contains(stored, command) {
			index = world.indexes[command]
		}
		log.indexes[command] = index
		l.IsRenumbered = l.IsRenumbered || index != world.indexes[command]
	}
	if !slices.ContainsFunc(stored, isCommand) {
		l.Commands = nil
	}

	// The terms may be in a list of their own.
	q = question{variable: "entryTerm", owner: "an entry", part: partLog, records: states, paths: q.paths}
	if own := where(q.paths, func(path string) bool { return listOf(path) == list }); len(own) > 1 {
		q.paths = own
	}
	if len(leaders) > 1 {
		q.isEvident = always
	}
	q.fits = func(path string, _ int) bool {
		terms := last.columns[path].values
		return len(terms) == len(stored) && all(commands, func(command int) bool {
			term, isKnown := termOf[command]
			return !isKnown || column{l.FirstIndex, terms}.of(log.indexes[command]) == term
		})
	}
	if l.Terms = l.answer(q); l.Terms == nil {
		return nil
	}
	terms := last.columns[l.Terms.Path].values
	log.terms = append([]int{0}, terms[min(dummies, len(terms)):]...)
	return log
}

func commandsIn(r *record) []int {
	for _, path := range pathsIn([]*record{r}, columnsOf) {
		if commands := where(r.columns[path].values, isCommand); len(commands) > 0 {
			return commands
		}
	}
	return nil
}

func (l *layout) guessCommit(states []*record, log *trueLog) {
	commits := []clue{{seen.initial, 0}}
	for _, it := range settled() {
		commits = append(commits, clue{it.record, log.end(it.reign)})
		if it.isLeader && it.reign.ahead != nil {
			commits = append(commits, clue{it.reign.ahead, log.end(it.reign) + commandsAhead})
		}
	}
	q := numberQuestion("commitIndex", "Raft", "commitIndex", states, commits).ofIndex()
	// If entries go through a queue, lastApplied keeps up even while the service does not read.
	q.isEvident, q.hasLookalikes = nil, true
	q.paths = where(q.paths, func(path string) bool {
		return !matches(`.*appl.*`, nameOf(path)) || isGiven(q.variable, path)
	})
	l.Commit = l.answer(q)
}

// guessProgress finds the list in which a leader at rest has the end of each log, plus `beyond`.
func (l *layout) guessProgress(variable string, beyond int, log *trueLog) *field {
	states := seen.states()
	q := question{variable: variable, owner: "Raft", part: variable, records: states, paths: pathsIn(states, columnsOf),
		shifts: indexShifts}
	q.fits = func(path string, shift int) bool {
		for _, leader := range where(settled(), func(it sample) bool { return it.isLeader }) {
			for _, follower := range where(settled(), func(it sample) bool { return it.reign == leader.reign }) {
				if follower.id != leader.id && leader.columns[path].of(follower.id)+shift != log.end(leader.reign)+beyond {
					return false
				}
			}
		}
		return true
	}
	return l.answer(q)
}

// guessSnapshot finds the snapshot's variables by how a call of Snapshot has changed them.
func (l *layout) guessSnapshot(log *trueLog) {
	before, after := seen.beforeSnapshot, seen.afterSnapshot
	index, isKnown := log.indexes[seen.snapshotCommand]
	if after == nil || !isKnown || index >= len(log.terms) {
		l.lack(partSnapshots, "The hunt cannot read snapshots, because Snapshot has not returned. Correct that first.")
		return
	}
	dropped := len(before.columns[l.Terms.Path].values) - len(after.columns[l.Terms.Path].values)
	l.TrimsLog, l.FirstAfterSnapshot = dropped > 0, l.FirstIndex+dropped-index
	ask := func(variable string, clues []clue) question {
		q := numberQuestion(variable, "Raft", partSnapshots, []*record{after}, clues)
		// The first entry knows the snapshot only if it is a dummy, which stays when the log is empty.
		q.paths = where(q.paths, func(path string) bool { return l.FirstAfterSnapshot == 0 || !strings.Contains(path, "[") })
		return q
	}
	l.SnapshotIndex = l.answer(ask("snapshotIndex", []clue{{seen.initial, 0}, {before, 0}, {after, index}}).ofIndex())
	term := ask("snapshotTerm", nil)
	term.isEvident = always
	term.fits = func(path string, _ int) bool {
		return after.number(path) == log.terms[index] && before.number(path) != after.number(path)
	}
	l.SnapshotTerm = l.answer(term)
	if l.SnapshotIndex == nil || l.SnapshotTerm == nil {
		l.SnapshotIndex, l.SnapshotTerm = nil, nil
	}
}
