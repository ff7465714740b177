// Writes the trace of one Raft node. docs/learn/traces.md describes the format.
// Copy this file next to your code, and give it your package's name.
package raft

import (
	"encoding/json"
	"os"
	"reflect"
	"sync"
)

// Fields are the fields of one line.
type Fields map[string]interface{}

type Tracer struct {
	mu      sync.Mutex
	node    int
	crashed bool
	first   int
	log     []interface{}
}

// NewTracer logs a start. Call it whenever a node starts or restarts.
func NewTracer(node int) *Tracer {
	t := &Tracer{node: node}
	t.Event("start", Fields{})
	return t
}

// Event writes one line. After "crash" it writes nothing, although goroutines may run on.
func (t *Tracer) Event(event string, fields Fields) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.crashed {
		t.crashed = event == "crash"
		fields["node"], fields["event"] = t.node, event
		os.Stdout.Write(append(encode(fields), '\n'))
	}
}

// State needs the node's lock. log is your slice of entries, and first is the index of log[0].
// Only the entries that have changed are written.
func (t *Tracer) State(first int, log interface{}, fields Fields) {
	slice, same := reflect.ValueOf(log), 0
	entries := make([]interface{}, slice.Len())
	for i := range entries {
		entries[i] = slice.Index(i).Interface()
	}
	for first == t.first && same < len(entries) && same < len(t.log) &&
		reflect.DeepEqual(entries[same], t.log[same]) {
		same++
	}
	t.first, t.log = first, entries
	fields["firstIndex"], fields["log"] = first+same, entries[same:]
	t.Event("state", fields)
}

// Send and Recv take the name of an RPC and its arguments, and for a reply also the reply.
// The structs' fields must be named as in Figure 2.
func (t *Tracer) Send(to int, rpc string, args interface{}, reply ...interface{}) {
	t.Event("send", message(Fields{"to": to}, rpc, args, reply))
}

func (t *Tracer) Recv(from int, rpc string, args interface{}, reply ...interface{}) {
	t.Event("recv", message(Fields{"from": from}, rpc, args, reply))
}

func message(fields Fields, rpc string, body interface{}, reply []interface{}) Fields {
	var request struct {
		Term, PrevLogIndex int
		Entries            []struct{ Term int }
	}
	json.Unmarshal(encode(body), &request)
	if len(reply) > 0 {
		fields["requestTerm"] = request.Term
		if rpc == "AppendEntries" {
			fields["matchIndex"] = request.PrevLogIndex + len(request.Entries)
		}
		rpc, body = rpc+"Reply", reply[0]
	} else if rpc == "AppendEntries" {
		terms := []int{}
		for _, entry := range request.Entries {
			terms = append(terms, entry.Term)
		}
		fields["entries"] = terms
	}
	var own map[string]json.RawMessage
	json.Unmarshal(encode(body), &own)
	if _, found := own["Entries"]; rpc == "AppendEntries" && !found {
		panic("tracer: name the field for the entries Entries, as in Figure 2")
	}
	for name, value := range own {
		// Commands and snapshots would make the trace large.
		if name != "Entries" && len(value) < 32 {
			fields[name] = value
		}
	}
	fields["type"] = rpc
	return fields
}

func encode(value interface{}) []byte {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return text
}
