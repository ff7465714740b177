//go:build go1.25

package huntsim

// Finds the RPCs of Figure 2 among the lab's handlers, and their fields.

import (
	"maps"
	"reflect"
	"slices"
	"strings"
)

const (
	preVoteName = `.*prevote.*`
	appendName  = `.*(append|replicat|entr|heartbeat).*`
)

// methodFor returns the handler of one kind of RPC, or "". What it carries goes before its name.
func methodFor(kind string) string {
	if given := world.settings.Names[kind]; len(given) > 0 {
		return given[0]
	}
	spelling, carries := `.*vote.*`, func(it *exchange) bool { return it == seen.calls[0] }
	switch kind {
	case "AppendEntries":
		spelling, carries = appendName, func(it *exchange) bool {
			return len(commandsIn(it.args)) > 0 ||
				(!world.layout.HasLog && len(seen.reigns) > 0 && slices.Contains(seen.reigns[0].idle, it))
		}
	case "InstallSnapshot":
		spelling, carries = `.*snap.*`, func(it *exchange) bool { return it.args.hasSnapshot }
	}
	var names []string
	for _, it := range seen.calls {
		if carries(it) && !matches(preVoteName, it.method) {
			return it.method
		}
		if !slices.Contains(names, it.method) {
			names = append(names, it.method)
		}
	}
	for _, name := range append(names, slices.Sorted(maps.Keys(world.handlers))...) {
		// A helper can look like a handler.
		isHandler := pointee(world.handlers[name].Type.In(1)).Kind() == reflect.Struct
		if isHandler && matches(spelling, name) && !matches(preVoteName, name) {
			return name
		}
	}
	return ""
}

func callsOf(method string, calls []*exchange) []*exchange {
	return where(calls, func(it *exchange) bool { return it.method == method })
}

// lastRequests returns the requests with which the leader of a reign has won.
func (r *reign) lastRequests() (requests []*exchange) {
	for _, it := range slices.Backward(callsOf(methodFor("RequestVote"), r.election)) {
		isLatest := !slices.ContainsFunc(requests, func(later *exchange) bool { return later.to == it.to })
		if it.from == r.leader && isLatest {
			requests = append(requests, it)
		}
	}
	return requests
}

func winningRequests() (requests []*exchange) {
	for _, r := range seen.reigns {
		requests = append(requests, r.lastRequests()...)
	}
	return requests
}

// voteRequests returns requests that are certainly not for a pre-vote, if there are any.
func voteRequests() []*exchange {
	if len(seen.reigns) > 0 {
		return winningRequests()
	}
	return callsOf(methodFor("RequestVote"), seen.calls)
}

// An inquiry collects the fields of one RPC.
type inquiry struct {
	*rpc
	layout        *layout
	handler       *handler
	calls         []*exchange
	args, replies []*record
}

func (l *layout) inquire(kind, method string) *inquiry {
	h := world.handlers[method]
	i := &inquiry{&rpc{Kind: kind}, l, h, callsOf(method, seen.calls),
		[]*record{h.emptyRecord(1)}, []*record{h.emptyRecord(2)}}
	for _, it := range i.calls {
		if i.args = append(i.args, it.args); it.reply != nil {
			i.replies = append(i.replies, it.reply)
		}
	}
	l.RPCs[method] = i.rpc
	return i
}

// guessTerms finds the term of the request and that of the reply.
func (i *inquiry) guessTerms(part string, clues []clue) {
	// A lab that has its own word for a term uses it in all messages.
	isNamedAlike := func(path string) bool {
		known := i.layout.RPCs[methodFor("RequestVote")].Term
		return known != nil && known.Path == path
	}
	request := i.number("term", part, clues)
	if request.isEvident == nil {
		request.isEvident = isNamedAlike
	}
	i.Term = i.layout.answer(request)
	var refusals []clue
	for _, it := range callsOf(i.handler.Name, seen.stale) {
		refusals = append(refusals, clue{it.reply, seen.refuserTerm})
	}
	reply := numberQuestion("term", "", "", i.replies, refusals)
	reply.isEvident = isNamedAlike
	i.ReplyTerm = i.layout.answer(reply)
}

// number asks for a field of the request that stands for nothing else yet.
func (i *inquiry) number(variable, part string, clues []clue) question {
	owner := pointee(i.handler.Type.In(1)).Name()
	q := numberQuestion(variable, owner, part, i.args, clues, i.Term, i.Index, i.IndexTerm, i.Commit)
	q.paths = where(q.paths, func(path string) bool { return !strings.Contains(path, "[") })
	if q.isEvident != nil {
		// The sender's ID can equal a term by chance.
		q.isEvident = func(path string) bool {
			return !all(i.calls, func(it *exchange) bool { return it.args.number(path) == it.from })
		}
	}
	return q
}

func (l *layout) guessMessages(log *trueLog) {
	l.RPCs = map[string]*rpc{}
	vote, entries, snapshot := methodFor("RequestVote"), methodFor("AppendEntries"), methodFor("InstallSnapshot")
	lacks := func(part, kind string) {
		l.Gaps = append(l.Gaps, gap{part, "The hunt finds no handler that is only for " + kind +
			". If the lab has one, add --name " + kind + "=METHOD."})
	}
	if world.handlers[vote] == nil || vote == entries {
		lacks(partMessages, "RequestVote")
		return
	}
	l.inquire("RequestVote", vote).guessVote(log)
	if world.handlers[entries] == nil {
		if len(seen.reigns) > 0 && len(seen.reigns[0].idle) > 0 {
			lacks(partMessages, "AppendEntries")
		}
		return
	}
	main := l.inquire("AppendEntries", entries)
	main.guessAppend(log)
	if log != nil && l.HasSnapshots {
		isKnown := func(it *exchange) bool { return l.RPCs[it.method] != nil }
		if world.handlers[snapshot] != nil && snapshot != entries {
			l.inquire("InstallSnapshot", snapshot).guessInstall(log, main)
		} else if snapshot == entries || !all(seen.calls, isKnown) {
			lacks(partSnapshots, "InstallSnapshot")
		}
	}
	for _, name := range slices.Sorted(maps.Keys(world.handlers)) {
		if l.RPCs[name] == nil && name != snapshot {
			l.inquire("", name).guessOther(log, main)
		}
	}
}

func (i *inquiry) guessVote(log *trueLog) {
	l := i.layout
	var terms, lastIndexes, lastTerms []clue
	var grants []*record
	for position, r := range seen.reigns {
		for _, it := range r.lastRequests() {
			terms = append(terms, clue{it.args, r.term})
			if log != nil {
				// The winner's log had the entries of all earlier terms.
				last := len(where(log.terms[1:], func(term int) bool { return term < r.term }))
				if lastIndexes = append(lastIndexes, clue{it.args, last}); last > 0 {
					lastTerms = append(lastTerms, clue{it.args, log.terms[last]})
				}
			}
			// The second leader has needed the vote of the only node that it could reach.
			if position > 0 && it.reply != nil {
				grants = append(grants, it.reply)
			}
		}
	}
	i.guessTerms(partMessages, terms)
	i.guessConsent("voteGranted", partMessages, grants, callsOf(i.handler.Name, seen.stale))
	// A flag that the winning requests lack marks a pre-vote.
	flag := question{variable: "preVote", records: i.args, isEvident: always}
	flag.paths = where(pathsIn(i.args, keysOf), func(path string) bool { return flag.typeOf(path).Kind() == reflect.Bool })
	flag.fits = func(path string, _ int) bool {
		isSet := func(it *exchange) bool { return it.args.keys[path] == "true" }
		return slices.ContainsFunc(i.calls, isSet) && !slices.ContainsFunc(winningRequests(), isSet)
	}
	if i.PreVote = l.answer(flag); log == nil {
		return
	}
	i.Index = l.answer(i.number("lastLogIndex", partLog, lastIndexes).ofIndex())
	lastTerm := i.number("lastLogTerm", partLog, lastTerms)
	if len(lastTerms) > 0 {
		lastTerm.isEvident = i.number("lastLogTerm", partLog, terms).isEvident
	}
	i.IndexTerm = l.answer(lastTerm)
}

// guessConsent finds the field of a reply that says yes: a flag, or a code that no refusal has.
func (i *inquiry) guessConsent(variable, part string, consents []*record, refusals []*exchange) {
	q := question{variable: variable, owner: pointee(i.handler.Type.In(2)).Name(), part: part, records: i.replies}
	q.paths = where(pathsIn(i.replies, keysOf), func(path string) bool {
		return i.ReplyTerm == nil || path != i.ReplyTerm.Path
	})
	// A flag with a usual name is not doubted because the lab accepts what it should refuse.
	isPlainFlag := func(path string) bool {
		isNamed := slices.ContainsFunc(spellings[variable], func(it string) bool {
			return it != statusCode && matches(it, nameOf(path))
		})
		return q.typeOf(path).Kind() == reflect.Bool && (isNamed || isGiven(variable, path)) &&
			(len(consents) == 0 || slices.Contains(keysAt(path, consents), "true"))
	}
	q.fits = func(path string, _ int) bool {
		// A field with more values is an index.
		codes := keysAt(path, consents)
		return isPlainFlag(path) || (len(codes) > 0 && len(codes) <= 2 && len(refusals) > 0 &&
			all(refusals, func(it *exchange) bool { return !slices.Contains(codes, it.reply.keys[path]) }))
	}
	// A plain number may be a hint for the next request, which a refusal need not have.
	q.isEvident = func(path string) bool { return !isPlainNumber(q.typeOf(path)) }
	if i.Consent = i.layout.answer(q); i.Consent == nil {
		return
	}
	if i.Codes = keysAt(i.Consent.Path, consents); isPlainFlag(i.Consent.Path) {
		i.Codes = []string{"true"}
	}
	var given []string
	for _, name := range world.settings.Names[variable] {
		if _, code, ok := strings.Cut(name, ":"); ok && leadsThrough(i.Consent.Path, name) {
			given = append(given, givenKey(variable, code, keysAt(i.Consent.Path, i.replies)))
		}
	}
	if len(given) > 0 {
		i.Codes = given
	}
}

// leaderTerms returns the requests that each leader has sent in its reign, with its term.
func (i *inquiry) leaderTerms() (terms []clue) {
	for _, r := range seen.reigns {
		for _, it := range callsOf(i.handler.Name, slices.Concat(r.busy, r.idle)) {
			if it.from == r.leader {
				terms = append(terms, clue{it.args, r.term})
			}
		}
	}
	return terms
}

// heartbeats returns what each leader has sent when all was applied, with the end of its log.
func (i *inquiry) heartbeats(log *trueLog) (ends []clue) {
	for _, peer := range where(settled(), func(it sample) bool { return !it.isLeader }) {
		for _, it := range callsOf(i.handler.Name, peer.reign.idle) {
			if it.from == peer.reign.leader && it.to == peer.id {
				ends = append(ends, clue{it.args, log.end(peer.reign)})
			}
		}
	}
	return ends
}

// successes returns the replies to a leader whose log has no conflict with any other.
func (i *inquiry) successes() (replies []*record) {
	if len(seen.reigns) == 0 {
		return nil
	}
	calls := callsOf(i.handler.Name, slices.Concat(seen.reigns[0].busy, seen.reigns[0].idle))
	// The leader may begin with a wrong nextIndex.
	for _, it := range calls[len(calls)/4:] {
		if it.reply != nil {
			replies = append(replies, it.reply)
		}
	}
	return replies
}

func (i *inquiry) guessAppend(log *trueLog) {
	l := i.layout
	i.guessTerms(partMessages, i.leaderTerms())
	refusals := callsOf(i.handler.Name, seen.stale)
	if len(seen.unmatched) > 0 {
		// The term in its reply may be all that marks the refusal of a stale request.
		refusals = seen.unmatched
	}
	if log == nil {
		i.guessConsent("success", "", i.successes(), refusals)
		return
	}
	// The commands in a request show where in the log it begins.
	var prevs, prevTerms []clue
	for _, it := range i.leaderTerms() {
		for _, path := range pathsIn([]*record{it.record}, columnsOf) {
			sent := it.columns[path].values
			if position := slices.IndexFunc(sent, isCommand); position >= 0 && log.indexes[sent[position]] > position {
				prev := log.indexes[sent[position]] - position - 1
				if prevs = append(prevs, clue{it.record, prev}); prev > 0 && prev < len(log.terms) {
					prevTerms = append(prevTerms, clue{it.record, log.terms[prev]})
				}
				break
			}
		}
	}
	i.Index = l.answer(i.number("prevLogIndex", partLog, prevs).ofIndex())
	i.IndexTerm = l.answer(i.number("prevLogTerm", partLog, prevTerms))
	commit := i.number("leaderCommit", partLog, i.heartbeats(log)).ofIndex()
	if len(i.heartbeats(log)) == 0 && i.Index != nil {
		commit.shifts = []int{i.Index.Shift}
	}
	i.Commit = l.answer(commit)

	q := question{variable: "entries", owner: commit.owner, part: partLog, records: i.args,
		paths: pathsIn(i.args, columnsOf), isEvident: always, naming: listOf}
	q.fits = func(path string, _ int) bool {
		// An entry has its term where those of the log have it, unless the evidence shows another place.
		_, inEntry, _ := strings.Cut(l.Terms.Path, "[]")
		if usual := listOf(path) + "[]" + inEntry; path != usual && (len(prevTerms) == 0 || slices.Contains(q.paths, usual)) {
			return false
		}
		return all(prevs, func(it clue) bool {
			sent := it.columns[path].values
			end := it.truth + 1 + len(sent)
			return len(sent) > 0 && end <= len(log.terms) && slices.Equal(sent, log.terms[it.truth+1:end])
		})
	}
	i.Entries = l.answer(q)
	i.guessConsent("success", partLog, i.successes(), refusals)
	i.HasLooseHeartbeats = !i.describesLog(log)
}

// describesLog reports whether the heartbeats name an entry of the leader's log, or none at all.
func (i *inquiry) describesLog(log *trueLog) bool {
	return i.Index != nil && i.IndexTerm != nil && all(i.heartbeats(log), func(it clue) bool {
		prev := it.number(i.Index.Path) + i.Index.Shift
		return prev <= 0 || (prev <= it.truth && prev < len(log.terms) && it.number(i.IndexTerm.Path) == log.terms[prev])
	})
}

func (i *inquiry) guessInstall(log *trueLog, main *inquiry) {
	l := i.layout
	var terms, indexes []clue
	index := log.indexes[seen.snapshotCommand]
	for _, it := range where(i.calls, func(it *exchange) bool { return it.args.hasSnapshot }) {
		indexes = append(indexes, clue{it.args, index})
		if len(terms) == 0 && index < len(log.terms) {
			terms = append(terms, clue{it.args, log.terms[index]})
		}
	}
	// A later leader may have sent the snapshot, so the request's own term is not known.
	i.guessTerms(partSnapshots, nil)
	last := i.number("lastIncludedIndex", partSnapshots, indexes).ofIndex()
	if len(indexes) > 0 {
		last.isEvident = always
	} else if main.Index != nil {
		last.shifts = []int{main.Index.Shift}
	}
	i.Index = l.answer(last)
	lastTerm := i.number("lastIncludedTerm", partSnapshots, terms)
	if len(terms) > 0 {
		lastTerm.isEvident = func(path string) bool { return !matches(`.*id|.*leader.*|from`, nameOf(path)) }
	}
	i.IndexTerm = l.answer(lastTerm)
	if slices.ContainsFunc(i.calls, func(it *exchange) bool { return !it.args.hasSnapshot }) {
		l.Gaps = append(l.Gaps, gap{partSnapshots, "The hunt cannot follow snapshots, because a call of " + i.handler.Name +
			" does not carry the whole of one."})
	}
}

// guessOther looks at a handler that Figure 2 does not have. It may be for pre-votes or heartbeats.
func (i *inquiry) guessOther(log *trueLog, main *inquiry) {
	l := i.layout
	if matches(preVoteName, i.handler.Name) {
		i.Kind = "PreVote"
		i.guessTerms("", nil)
		i.guessConsent("voteGranted", "", nil, nil)
		return
	}
	i.guessTerms("", i.leaderTerms())
	isHeartbeat := i.Term != nil && len(i.leaderTerms()) > 0 && matches(appendName, i.handler.Name)
	if isHeartbeat {
		i.Kind = "AppendEntries"
		i.guessConsent("success", "", i.successes(), nil)
	}
	if log == nil || main.Index == nil || main.Commit == nil {
		return
	}
	byName := func(variable string, shift int) *field {
		q := i.number(variable, "", nil)
		q.shifts = []int{shift}
		return l.answer(q)
	}
	if i.Commit = byName("leaderCommit", main.Commit.Shift); isHeartbeat {
		i.Index, i.IndexTerm = byName("prevLogIndex", main.Index.Shift), byName("prevLogTerm", 0)
		i.HasLooseHeartbeats = (i.Index != nil || i.Commit != nil) &&
			(i.Consent == nil || i.Commit == nil || !i.describesLog(log))
	}
}
