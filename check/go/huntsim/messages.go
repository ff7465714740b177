//go:build go1.25

package huntsim

// Calls the lab's handlers, and describes their messages in the terms of Figure 2.

import (
	"bytes"
	"encoding/gob"
	"fmt"
	"go/token"
	"reflect"
	"slices"
	"strconv"
)

// A handler is a method that labrpc would serve.
type handler struct {
	reflect.Method
	// The lower-case fields of its request and of its reply, and the slices in its request.
	hidden [2][]*field
	lists  []*field
}

func handlersOf(raft reflect.Type) map[string]*handler {
	handlers := map[string]*handler{}
	for index := range raft.NumMethod() {
		h := &handler{Method: raft.Method(index)}
		if kind := h.Type; kind.NumIn() != 3 || kind.NumOut() != 0 || kind.In(2).Kind() != reflect.Pointer {
			continue
		}
		for side := range h.hidden {
			empty := h.emptyRecord(side + 1)
			for _, path := range pathsIn([]*record{empty}, typesOf) {
				names := segments(path)
				switch kind := empty.types[path]; {
				case slices.Contains(names, "[]"):
				case !token.IsExported(names[len(names)-1]):
					h.hidden[side] = append(h.hidden[side], &field{Path: path})
				case side == 0 && kind.Kind() == reflect.Slice && kind.Elem().Kind() != reflect.Uint8:
					h.lists = append(h.lists, &field{Path: path})
				}
			}
		}
		handlers[h.Name] = h
	}
	return handlers
}

// emptyRecord returns the fields of the request (1) or of the reply (2).
func (h *handler) emptyRecord(parameter int) *record {
	return recordOf(reflect.New(pointee(h.Type.In(parameter))))
}

func (h *handler) copyOf(request reflect.Value) reflect.Value {
	args := reflect.New(pointee(h.Type.In(1)))
	transfer(request, args, h.hidden[0])
	return args
}

func (h *handler) newReply() reflect.Value {
	return reflect.New(h.Type.In(2).Elem())
}

func (h *handler) run(server *node, args, reply reflect.Value) {
	if h.Type.In(1).Kind() != reflect.Pointer {
		args = args.Elem()
	}
	h.Func.Call([]reflect.Value{server.raft, args, reply})
}

// An rpc says where the messages of a handler have the fields of Figure 2.
type rpc struct {
	// The type in the trace, or "" for one that Figure 2 does not have.
	Kind            string
	Term, ReplyTerm *field
	// The entry that a request names: the candidate's last, the previous one, or the snapshot's last.
	Index, IndexTerm         *field
	Commit, Entries, PreVote *field
	// The field of the reply that says yes, and the keys with which it does.
	Consent *field
	Codes   []string
	// Whether a request without entries says nothing reliable about the log.
	HasLooseHeartbeats bool
}

// A request is a message as the trace shows it, and what its reply has to repeat.
type request struct {
	fields, kind    string
	term, lastIndex int
}

func (r request) isFromLeader() bool {
	return r.kind == "AppendEntries" || r.kind == "InstallSnapshot"
}

func (r request) isChecked() bool {
	return r.isFromLeader() || r.kind == "RequestVote"
}

func (r *rpc) describeRequest(method string, args reflect.Value) request {
	described := request{kind: r.Kind, term: r.Term.count(args)}
	hasLog, terms := world.layout.Terms != nil, r.Entries.column(args).values
	if r.Kind == "" || (hasLog && r.HasLooseHeartbeats && len(terms) == 0) {
		// The checker shows such a message, and reads only its leaderCommit.
		described.kind = method
	} else if key(r.PreVote.in(args)) == "true" {
		described.kind = "PreVote"
	}
	line := fmt.Appendf(nil, `,"type":"%s","term":%d`, described.kind, described.term)
	index, term := r.Index.count(args), r.IndexTerm.count(args)
	switch {
	case !hasLog:
	case described.kind == "RequestVote":
		line = fmt.Appendf(line, `,"lastLogIndex":%d,"lastLogTerm":%d`, index, term)
	case described.kind == "InstallSnapshot":
		line = fmt.Appendf(line, `,"lastIncludedIndex":%d,"lastIncludedTerm":%d`, index, term)
	case described.kind == "AppendEntries":
		// A heartbeat without these fields stands for a request at index 0, which fits every log.
		described.lastIndex = index + len(terms)
		line = fmt.Appendf(line, `,"prevLogIndex":%d,"prevLogTerm":%d,"leaderCommit":%d,"entries":[`,
			index, term, r.Commit.count(args))
		for _, term := range terms {
			line = append(strconv.AppendInt(line, int64(max(term, 0)), 10), ',')
		}
		line = append(bytes.TrimSuffix(line, []byte(",")), ']')
	case r.Commit != nil:
		line = fmt.Appendf(line, `,"leaderCommit":%d`, r.Commit.count(args))
	}
	described.fields = string(line)
	return described
}

// describeReply also returns the reply's term, and whether it says yes. One without a field for
// that does if its sender is in the request's term.
func (r *rpc) describeReply(to request, reply reflect.Value, senderTerm int) (fields string, term int, agrees bool) {
	if term = to.term; r.ReplyTerm != nil {
		term = r.ReplyTerm.count(reply)
	}
	if agrees = senderTerm == to.term; r.Consent != nil {
		code := key(r.Consent.in(reply))
		// A handler that returns early may leave the code at 0, which may be the one for success.
		isLeftAlone := term > to.term || reflect.Indirect(reply).IsZero()
		agrees = slices.Contains(r.Codes, code) && (code == "true" || !isLeftAlone)
	}
	fields = fmt.Sprintf(`,"type":"%sReply","term":%d,"requestTerm":%d`, to.kind, term, to.term)
	switch {
	case to.kind == "RequestVote" || to.kind == "PreVote":
		fields += `,"voteGranted":` + strconv.FormatBool(agrees)
	case to.kind == "AppendEntries" && world.layout.Terms != nil && agrees:
		fields += `,"success":true,"matchIndex":` + strconv.Itoa(to.lastIndex)
	case to.kind == "AppendEntries":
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
		if value := member.in(from); value.IsValid() && !value.IsZero() && !isAllowed(lowerCaseField) {
			advise("Begin its name with a capital. If the receiver does not need it, pass --allow " + lowerCaseField + ".")
			failAt(callers(), "The field %s of %s is lower-case, so an RPC does not carry it", member.Path,
				pointee(from.Type()).Name())
		}
	}
	err := encoder.EncodeValue(from)
	if err == nil {
		err = decoder.DecodeValue(to)
	}
	if err != nil {
		advise("Send only exported fields, and register each type that an interface holds with labgob.Register.")
		failAt(callers(), "An RPC cannot carry %s: %v", pointee(from.Type()).Name(), err)
	}
}
