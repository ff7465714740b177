//go:build go1.25

package huntsim

// Recognizes the lab's RPCs, and describes them in the terms of Figure 2.

import (
	"bytes"
	"encoding/gob"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// An rpc is one of the lab's handlers.
type rpc struct {
	method reflect.Method
	// The type in the trace. The checker ignores one that Figure 2 does not have.
	kind                             string
	term, replyTerm, agrees, preVote *field
	prev, entries, entryTerm         *field
	numbers                          []namedField
	hidden                           [2][]*field
	isBare                           bool // a heartbeat of a lab that has a log
	// What the student has to name before a call can be traced.
	questions questionnaire
}

type namedField struct {
	name string
	*field
}

// handlersOf returns the methods that labrpc would serve.
func handlersOf(raft reflect.Type) (handlers []reflect.Method) {
	for index := range raft.NumMethod() {
		method := raft.Method(index)
		if kind := method.Type; kind.NumIn() == 3 && kind.NumOut() == 0 && kind.In(2).Kind() == reflect.Pointer {
			handlers = append(handlers, method)
		}
	}
	return handlers
}

var rpcKinds = []string{"RequestVote", "AppendEntries", "InstallSnapshot"}

func kindOf(method string) string {
	for _, kind := range rpcKinds {
		if slices.Contains(world.settings.Names[kind], method) {
			return kind
		}
	}
	for _, known := range [][2]string{{"prevote", "PreVote"}, {"vote", "RequestVote"}, {"snap", "InstallSnapshot"},
		{"append", "AppendEntries"}, {"replicat", "AppendEntries"}, {"entr", "AppendEntries"}, {"heartbeat", "AppendEntries"}} {
		if strings.Contains(strings.ToLower(method), known[0]) {
			return known[1]
		}
	}
	return method
}

func newRPC(method reflect.Method) *rpc {
	r := &rpc{method: method, kind: kindOf(method.Name)}
	questions, hasLog := &r.questions, world.settings.Lab.HasLog
	argsName, replyName := pointee(method.Type.In(1)).Name(), pointee(method.Type.In(2)).Name()
	args, reply := fieldsOf(method.Type.In(1)), fieldsOf(method.Type.In(2))
	for side, fields := range [][]*field{args, reply} {
		r.hidden[side] = slices.DeleteFunc(slices.Clone(fields), func(it *field) bool {
			return it.name() != strings.ToLower(it.name()[:1])+it.name()[1:]
		})
	}
	if world.isProbe {
		r.numbers = []namedField{{"lastLogIndex", find("lastLogIndex", only(args, isNumber))}}
		return r
	}
	var names []string
	switch r.kind {
	case "RequestVote", "PreVote":
		names = []string{"lastLogIndex", "lastLogTerm"}
		r.agrees = questions.need("voteGranted", replyName, only(reply, isBool))
		r.preVote = find("preVote", only(args, isBool))
	case "AppendEntries":
		names = []string{"prevLogIndex", "prevLogTerm", "leaderCommit"}
		// An RPC of its own for heartbeats may say nothing about the log. It then stands for a request
		// without entries at index 0, which fits every log.
		lacks := func(name string) bool { return find(name, only(args, isNumber)) == nil }
		if hasLog && r.isHeartbeat() && lacks("prevLogIndex") && lacks("leaderCommit") {
			hasLog, r.isBare = false, true
		}
		if r.agrees = find("success", only(reply, isBool)); hasLog {
			r.agrees = questions.need("success", replyName, only(reply, isBool))
			r.findEntries(argsName, args, questions)
		}
	case "InstallSnapshot":
		names = []string{"lastIncludedIndex", "lastIncludedTerm"}
	default:
		return r
	}
	r.term = questions.need("term", argsName, only(args, isNumber))
	r.replyTerm = find("term", only(reply, isNumber))
	if hasLog {
		for _, name := range names {
			r.numbers = append(r.numbers, namedField{name, questions.need(name, argsName, only(args, isNumber))})
		}
		if r.kind == "AppendEntries" {
			r.prev = r.numbers[0].field
		}
	}
	return r
}

func (r *rpc) isHeartbeat() bool {
	return strings.Contains(strings.ToLower(r.method.Name), "heartbeat")
}

func (r *rpc) findEntries(owner string, args []*field, questions *questionnaire) {
	lists := only(args, isSliceOf(isEntry))
	if len(lists) == 0 {
		lists = only(args, isSliceOf(isNumber))
	}
	if len(lists) == 1 {
		r.entries = lists[0]
	} else if len(lists) > 1 || !r.isHeartbeat() {
		r.entries = questions.need("entries", owner, lists)
	}
	if r.entries != nil && !isNumber(r.entries.kind.Elem()) {
		entry := pointee(r.entries.kind.Elem())
		r.entryTerm = questions.need("entryTerm", entry.Name(), only(fieldsOf(entry), isNumber))
	}
}

// A request is a message as the trace shows it, and what its reply has to repeat.
type request struct {
	fields, kind    string
	term, lastIndex int
}

func (r *rpc) describeRequest(args reflect.Value) request {
	described := request{kind: r.kind, term: number(r.term.in(args), 0)}
	if flag := r.preVote.in(args); flag.IsValid() && flag.Bool() {
		described.kind = "PreVote"
	}
	shift := world.settings.Lab.Shift
	line := fmt.Appendf(nil, `,"type":"%s","term":%d`, described.kind, described.term)
	for _, named := range r.numbers {
		value := number(named.in(args), 0)
		if !strings.HasSuffix(named.name, "Term") {
			value += shift
		}
		line = strconv.AppendInt(append(line, `,"`+named.name+`":`...), int64(max(value, 0)), 10)
	}
	if r.isBare {
		line = append(line, `,"prevLogIndex":0,"prevLogTerm":0,"leaderCommit":0,"entries":[]`...)
	} else if r.prev != nil {
		described.lastIndex = max(number(r.prev.in(args), 0)+shift, 0)
		line = append(line, `,"entries":[`...)
		for entries, position := r.entries.in(args), 0; entries.IsValid() && position < entries.Len(); position++ {
			term := entries.Index(position)
			if r.entryTerm != nil {
				term = r.entryTerm.in(term)
			}
			line = append(strconv.AppendInt(line, int64(number(term, 0)), 10), ',')
			described.lastIndex++
		}
		line = append(bytes.TrimSuffix(line, []byte(",")), ']')
	}
	described.fields = string(line)
	return described
}

// describeReply also returns the reply's term, and whether it says yes.
func (r *rpc) describeReply(to request, reply reflect.Value) (fields string, term int, agrees bool) {
	term = number(r.replyTerm.in(reply), to.term)
	// The heartbeats of a lab without a log may have no such field.
	if agrees = term <= to.term; r.agrees != nil {
		agrees = r.agrees.in(reply).Bool()
	}
	fields = fmt.Sprintf(`,"type":"%sReply","term":%d,"requestTerm":%d`, to.kind, term, to.term)
	switch {
	case r.kind == "RequestVote" || r.kind == "PreVote":
		fields += `,"voteGranted":` + strconv.FormatBool(agrees)
	case (r.prev != nil || r.isBare) && agrees:
		fields += `,"success":true,"matchIndex":` + strconv.Itoa(to.lastIndex)
	case r.kind == "AppendEntries":
		fields += `,"success":` + strconv.FormatBool(agrees)
	}
	return fields, term, agrees
}

// One stream for all messages, because most of gob's time goes into a stream's first value.
var (
	wire    bytes.Buffer
	encoder = gob.NewEncoder(&wire)
	decoder = gob.NewDecoder(&wire)
)

// transfer copies a message with gob, as labrpc does. `hidden` are its lower-case fields.
func transfer(from, to reflect.Value, hidden []*field) {
	for _, member := range hidden {
		if value := member.in(from); value.IsValid() && !value.IsZero() {
			failAt(callers(), "The field %s of %s is lower-case, so an RPC does not carry it", member.Path,
				pointee(from.Type()).Name())
		}
	}
	err := encoder.EncodeValue(from)
	if err == nil {
		err = decoder.DecodeValue(to)
	}
	if err != nil {
		failAt(callers(), "An RPC cannot carry %s: %v", pointee(from.Type()).Name(), err)
	}
}
