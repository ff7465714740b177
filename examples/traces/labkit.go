// Traces a Raft that is built on labrpc, as in MIT's 6.5840. The guide "Check your own Raft"
// (docs/learn/traces.md) describes the output, and how to check it.
//
// Copy this file next to raft.go, and change three lines there:
//
//	mu    TracedMutex   // was sync.Mutex or sync.RWMutex
//	peers []*TracedPeer // was []*labrpc.ClientEnd
//
//	rf.peers = rf.startTrace(peers, me, &applyCh) // in Make; was rf.peers = peers
//
// If Make builds Raft as a literal, take peers out of it, and pass &rf.applyCh right after it.
//
// Then write the function that returns your state. It is called with the lock held.
//
//	func (rf *Raft) traceState() TraceState {
//		return TraceState{Term: rf.currentTerm, Role: rf.role.String(), VotedFor: rf.votedFor,
//			CommitIndex: rf.commitIndex, Log: rf.log, FirstIndex: 0,
//			MatchIndex: rf.matchIndex, NextIndex: rf.nextIndex}
//	}
//
// Set the environment variable RAFT_TRACE=0 to run without a trace.
package raft

import (
	"bytes"
	"encoding/gob"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"os"
	"path"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"
)

// traceNames translates the names of your RPCs and their fields into those of Figure 2, if they
// differ by more than case. For example: "LeaderCommitIndex": "leaderCommit".
var traceNames = map[string]string{}

// TraceState is the state of Figure 2. In the first lab, the first three fields are enough.
type TraceState struct {
	Term        int
	Role        string // "follower", "candidate" or "leader"
	VotedFor    int    // -1 for none
	CommitIndex int

	// Log is your slice of entries, which have the fields Term and Command. FirstIndex is the index
	// that your RPCs use for Log[0]: 0 with a dummy entry, usually 1 without, and more after a
	// snapshot.
	Log        interface{}
	FirstIndex int

	// If you keep terms and commands in two slices, Log is the first, and Commands the second.
	Commands interface{}

	// Set this if your first entry has index 0, so that you add 1 for Start and for an ApplyMsg.
	CountsFromZero bool

	// The last entry in the snapshot, once you have snapshots.
	LastIncludedIndex, LastIncludedTerm int

	MatchIndex, NextIndex []int

	// Timer is optional. It is a value that changes whenever you reset the election timer, such as
	// the deadline. Leave it out if you change that without the lock.
	Timer interface{}
}

const (
	traceWatchInterval = 20 * time.Millisecond

	// A lock that is held for this many intervals is reported. Counting them, instead of reading
	// the clock, keeps a pause of the whole machine from looking like a deadlock.
	traceBlockedIntervals = 50

	// A goroutine that has not asked for the lock this long after a reply has dropped that reply.
	traceDroppedIntervals = 5
)

type traceFields map[string]interface{}

// tracer writes the lines of one node, from its start to its crash.
type tracer struct {
	rf       *Raft
	node     int
	makeName string // the function that called startTrace

	mu      sync.Mutex
	stopped bool

	// The requests that are being handled, by goroutine.
	handlers map[string]*traceHandler
	// Whether any handler has taken the lock itself.
	handlersLock bool
	// The replies with a higher term that have not been written yet, by goroutine.
	heldReplies map[string]*traceHeldReply

	// The goroutine that holds the node's lock, where it took it, and how often it has been taken.
	holder       string
	lockedAt     traceStack
	acquisitions int
	// For how many of the watcher's intervals that goroutine has held it.
	heldIntervals int

	// What the latest state line said.
	hasState    bool
	hasReceived bool
	summary     traceSummary
	matchIndex  []int
	nextIndex   []int
	timer       interface{}
	firstIndex  int
	terms       []int64
	lastCommand interface{}

	// Where Raft has its persister, if it has one.
	persister reflect.Value
}

// traceSummary has the parts of a state that can be compared at once.
type traceSummary struct {
	role                                                      string
	term, vote, commit, snapshot, snapshotTerm, snapshotBytes int
}

type tracePersister interface{ SnapshotSize() int }

type traceHandler struct {
	receipt    traceFields // nil once it is written
	unlockedAt string
}

// A reply with a higher term is written only when its goroutine gets the lock. Otherwise the states
// of the goroutines that get it first would look as if the node had ignored that term.
type traceHeldReply struct {
	receipt   traceFields
	isWaiting bool // for the lock
	intervals int
}

// The latest tracer of each node. A restart silences the earlier one, whose goroutines may run on.
var tracers sync.Map

// traceIndexShift is 1 if the first real entry has index 0. The labs' tests count from 1, so such a
// Raft adds 1 to each index in an ApplyMsg, which the trace has to subtract again.
var traceIndexShift int64

// startTrace begins the node's trace, and returns the peers to use in place of those that Make was
// given. It also replaces the channel that applyCh points to, so call it before you copy that.
func (rf *Raft) startTrace(peers interface{}, me int, applyCh interface{}) []*TracedPeer {
	var t *tracer
	if os.Getenv("RAFT_TRACE") != "0" {
		t = &tracer{rf: rf, node: me, handlers: map[string]*traceHandler{}}
		t.heldReplies = map[string]*traceHeldReply{}
		t.makeName = traceCallers().ownFrame().Function
		t.persister = traceFindPersister(reflect.ValueOf(rf).Elem())
		if earlier, found := tracers.Load(me); found {
			earlier.(*tracer).stop()
		}
		tracers.Store(me, t)
		rf.mu.tracer = t
		t.event("start", traceFields{})
		t.interceptApplies(reflect.ValueOf(applyCh).Elem())
		go t.watchLock()
		go t.watchKill()
	}
	ends := reflect.ValueOf(peers)
	traced := make([]*TracedPeer, ends.Len())
	for peer := range traced {
		traced[peer] = &TracedPeer{ends.Index(peer).Interface().(traceEnd), peer, t}
	}
	return traced
}

// traceStart is optional. Wrap the results of Start in it, and the checker compares them with the log:
//
//	return rf.traceStart(command, index, term, isLeader)
func (rf *Raft) traceStart(command interface{}, index, term int, isLeader bool) (int, int, bool) {
	if t := rf.mu.tracer; t != nil && isLeader {
		if text := traceText(reflect.ValueOf(command)); text != nil {
			shifted := int64(index) - atomic.LoadInt64(&traceIndexShift)
			t.event("propose", traceFields{"index": shifted, "term": term, "command": text})
		}
	}
	return index, term, isLeader
}

// traceFindPersister returns the field itself, which Make may not have set yet.
func traceFindPersister(raft reflect.Value) reflect.Value {
	for index := 0; index < raft.NumField(); index++ {
		field := raft.Field(index)
		if field.Kind() == reflect.Ptr && field.Type().Implements(reflect.TypeOf((*tracePersister)(nil)).Elem()) {
			return reflect.NewAt(field.Type(), unsafe.Pointer(field.UnsafeAddr())).Elem()
		}
	}
	return reflect.Value{}
}

func (t *tracer) stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.write("crash", traceFields{})
	t.stopped = true
}

func (t *tracer) event(name string, fields traceFields) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.write(name, fields)
}

// write needs t.mu.
func (t *tracer) write(name string, fields traceFields) {
	if t.stopped {
		return
	}
	line := fmt.Sprintf(`{"node":%d,"event":%q,"time":%d`, t.node, name, time.Now().UnixNano()/1e6)
	rest, err := json.Marshal(fields)
	traceMust(err)
	if len(fields) > 0 {
		line += ","
	}
	os.Stdout.WriteString(line + string(rest[1:]) + "\n")
}

// States

// TracedMutex prints the node's state whenever it is unlocked after a change or a message.
type TracedMutex struct {
	sync.RWMutex
	tracer *tracer
}

func (m *TracedMutex) Lock() {
	if m.tracer == nil {
		m.RWMutex.Lock()
		return
	}
	goroutine := traceGoroutine()
	stack := traceCallers()
	m.tracer.locking(goroutine)
	m.RWMutex.Lock()
	m.tracer.locked(goroutine, stack)
}

func (m *TracedMutex) Unlock() {
	if m.tracer != nil {
		m.tracer.unlocking()
	}
	m.RWMutex.Unlock()
}

func (t *tracer) locking(goroutine string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if reply := t.heldReplies[goroutine]; reply != nil {
		reply.isWaiting = true
	}
}

func (t *tracer) locked(goroutine string, stack traceStack) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.holder = goroutine
	t.lockedAt = stack
	t.acquisitions++
	// The first state must be the one from the disk, which Make may not have read yet.
	if !t.hasState && !stack.contains(t.makeName) {
		t.writeState(traceStack{})
	}
	if handler := t.handlers[goroutine]; handler != nil {
		t.handlersLock = true
		t.writeReceipt(handler)
	}
	t.writeHeldReply(goroutine)
}

func (t *tracer) writeHeldReply(goroutine string) {
	if reply := t.heldReplies[goroutine]; reply != nil {
		delete(t.heldReplies, goroutine)
		t.write("recv", reply.receipt)
		t.hasReceived = true
	}
}

func (t *tracer) unlocking() {
	stack := traceCallers()
	t.mu.Lock()
	defer t.mu.Unlock()
	if handler := t.handlers[t.holder]; handler != nil {
		handler.unlockedAt = stack.place()
	}
	if t.hasState {
		t.writeState(stack)
	}
	t.holder = ""
}

// writeReceipt writes the request of a handler, unless that has been done. Waiting until the
// handler has the lock puts the request right before the state that it leads to.
func (t *tracer) writeReceipt(handler *traceHandler) {
	if handler.receipt != nil {
		t.write("recv", handler.receipt)
		handler.receipt = nil
		t.hasReceived = true
	}
}

func (t *tracer) writeState(stack traceStack) {
	if t.stopped {
		return
	}
	state := t.rf.traceState()
	summary := traceSummary{state.Role, state.Term, state.VotedFor, state.CommitIndex,
		state.LastIncludedIndex, state.LastIncludedTerm, -1}
	hasSnapshot := state.LastIncludedIndex > 0 || (state.CountsFromZero && state.LastIncludedTerm > 0)
	if hasSnapshot && t.persister.IsValid() && !t.persister.IsNil() {
		summary.snapshotBytes = t.persister.Interface().(tracePersister).SnapshotSize()
	}
	if !strings.EqualFold(state.Role, "leader") {
		state.MatchIndex, state.NextIndex = nil, nil
	}
	same, isLogChanged := t.compareLog(state)
	isReset := t.hasState && !reflect.DeepEqual(state.Timer, t.timer)
	isChanged := !t.hasState || summary != t.summary || isLogChanged || isReset ||
		!traceEqual(state.MatchIndex, t.matchIndex) || !traceEqual(state.NextIndex, t.nextIndex)
	if !isChanged && !t.hasReceived {
		return
	}
	fields := traceFields{"term": state.Term, "role": state.Role, "votedFor": state.VotedFor}
	if state.MatchIndex != nil || state.NextIndex != nil {
		fields["matchIndex"] = state.MatchIndex
		fields["nextIndex"] = state.NextIndex
	}
	if hasSnapshot {
		fields["lastIncludedIndex"] = state.LastIncludedIndex
		fields["lastIncludedTerm"] = state.LastIncludedTerm
	}
	if summary.snapshotBytes >= 0 {
		fields["snapshotBytes"] = summary.snapshotBytes
	}
	if state.Log != nil {
		fields["commitIndex"] = state.CommitIndex
		t.addLog(fields, state, same)
	}
	// A handler may pass its request to another goroutine, and never take the lock itself.
	if isChanged && t.hasState && !t.handlersLock {
		for _, handler := range t.handlers {
			t.writeReceipt(handler)
		}
	}
	if place := stack.place(); place != "" {
		fields["at"] = place
	}
	if isReset {
		t.write("timer", traceFields{"at": fields["at"]})
	}
	t.write("state", fields)
	t.hasState = true
	t.hasReceived = false
	t.summary = summary
	t.matchIndex = append(t.matchIndex[:0], state.MatchIndex...)
	t.nextIndex = append(t.nextIndex[:0], state.NextIndex...)
	t.timer = state.Timer
}

func traceEqual(a, b []int) bool {
	for position := 0; position < len(a) && len(a) == len(b); position++ {
		if a[position] != b[position] {
			return false
		}
	}
	return len(a) == len(b)
}

// compareLog returns how many entries are as in the latest state, and whether the log has changed.
func (t *tracer) compareLog(state TraceState) (same int, isChanged bool) {
	if state.Log == nil {
		return 0, false
	}
	log := reflect.ValueOf(state.Log)
	if log.Kind() != reflect.Slice {
		panic("trace: Log in traceState must be the slice of your entries, or of their terms")
	}
	// A log with a dummy entry is never empty.
	if state.CountsFromZero || (state.FirstIndex == 0 && (log.Len() == 0 || state.CommitIndex < 0)) {
		atomic.StoreInt64(&traceIndexShift, 1)
	}
	termAt := traceTermReader(log)
	for t.hasState && state.FirstIndex == t.firstIndex && same < log.Len() &&
		same < len(t.terms) && termAt(same) == t.terms[same] {
		same++
	}
	// Comparing all commands would be slow. The last one shows whether the entries have moved.
	if same > 0 && same == len(t.terms) && !reflect.DeepEqual(state.command(same-1), t.lastCommand) {
		same = 0
	}
	return same, same < log.Len() || same < len(t.terms)
}

// addLog adds the entries from position `same` on.
func (t *tracer) addLog(fields traceFields, state TraceState, same int) {
	log := reflect.ValueOf(state.Log)
	termAt := traceTermReader(log)
	entries := []traceFields{}
	t.firstIndex, t.terms = state.FirstIndex, t.terms[:same]
	for position := same; position < log.Len(); position++ {
		t.terms = append(t.terms, termAt(position))
		command := traceText(reflect.ValueOf(state.command(position)))
		entries = append(entries, traceFields{"term": termAt(position), "command": command})
	}
	if log.Len() > 0 {
		t.lastCommand = state.command(log.Len() - 1)
	}
	fields["firstIndex"] = state.FirstIndex + same
	fields["log"] = entries
}

// command returns the command at a position of the log, or nil.
func (state TraceState) command(position int) interface{} {
	command := traceField(reflect.ValueOf(state.Log).Index(position), "command")
	if commands := reflect.ValueOf(state.Commands); commands.IsValid() && position < commands.Len() {
		command = commands.Index(position)
	}
	if !command.IsValid() || !command.CanInterface() {
		return nil
	}
	return command.Interface()
}

// traceTermReader reads a slice of entries, or of terms.
func traceTermReader(entries reflect.Value) func(position int) int64 {
	kind := entries.Type().Elem()
	if kind.Kind() == reflect.Ptr {
		kind = kind.Elem()
	}
	if kind.Kind() != reflect.Struct {
		return func(position int) int64 { return traceNumber(entries.Index(position)) }
	}
	termField := traceFieldIndex(kind, "term")
	return func(position int) int64 {
		entry := reflect.Indirect(entries.Index(position))
		if !entry.IsValid() {
			return 0 // A dummy entry may be a nil pointer.
		}
		if termField < 0 {
			panic("trace: a log entry has no field Term; add its name to traceNames")
		}
		return traceNumber(entry.Field(termField))
	}
}

// traceText returns a short text for a command, or nil. It is the same at every node, although gob
// turns empty slices and maps into nil.
func traceText(command reflect.Value) interface{} {
	if !command.IsValid() || !command.CanInterface() || command.Interface() == nil {
		return nil
	}
	encoded, err := json.Marshal(command.Interface())
	if err != nil {
		return nil
	}
	text := strings.Trim(traceEmptyValues.Replace(string(encoded)), `"`)
	if len(text) <= 24 {
		return text
	}
	hash := fnv.New32a()
	hash.Write([]byte(text))
	return fmt.Sprintf("%.14s…%08x", text, hash.Sum32())
}

var traceEmptyValues = strings.NewReplacer("[]", "null", "{}", "null", `""`, "null")

// Messages

type traceEnd interface {
	Call(method string, args interface{}, reply interface{}) bool
}

// TracedPeer stands in for a labrpc.ClientEnd. It sends each call through the peer's TracedCall,
// which is how both ends get traced without a change to labrpc or to your handlers.
type TracedPeer struct {
	end    traceEnd
	peer   int
	tracer *tracer
}

// TracedReply carries the reply of one of your RPCs.
type TracedReply struct {
	TracedBody []byte
}

// traceResponse returns a pointer to a struct into which labgob can decode a TracedReply. It also
// has the types of your messages, and the fields of your reply, because labgob warns if one of them
// is lower-case, or has a value before the call.
func traceResponse(args, reply interface{}) reflect.Value {
	own := reflect.Indirect(reflect.ValueOf(reply))
	key := [2]reflect.Type{reflect.TypeOf(args), own.Type()}
	kind, isKnown := traceResponseTypes.Load(key)
	if !isKnown {
		fields := []reflect.StructField{{Name: "TracedBody", Type: reflect.TypeOf([]byte{})},
			{Name: "TracedArgs", Type: reflect.SliceOf(key[0])}, {Name: "TracedReply", Type: reflect.SliceOf(key[1])}}
		for index := 0; own.Kind() == reflect.Struct && index < own.NumField(); index++ {
			if field := own.Type().Field(index); field.PkgPath == "" {
				fields = append(fields, reflect.StructField{Name: field.Name, Type: field.Type})
			}
		}
		kind, _ = traceResponseTypes.LoadOrStore(key, reflect.StructOf(fields))
	}
	return reflect.New(kind.(reflect.Type))
}

var traceResponseTypes sync.Map

func (p *TracedPeer) Call(method string, args interface{}, reply interface{}) bool {
	t := p.tracer
	if t == nil {
		return p.end.Call(method, args, reply)
	}
	service := method[:strings.LastIndex(method, ".")+1]
	// gob sends a slice of bytes without a description of its type.
	request := append([]byte(fmt.Sprintf("%d %s\n", t.node, method[len(service):])), traceEncode(args)...)
	fields := traceRequest(method[len(service):], reflect.ValueOf(args))
	place := traceCallers().place()
	t.event("send", fields.with("to", p.peer).with("at", place))
	response := traceResponse(args, reply)
	for own, index := reflect.Indirect(reflect.ValueOf(reply)), 3; index < response.Elem().NumField(); index++ {
		response.Elem().Field(index).Set(own.FieldByName(response.Elem().Type().Field(index).Name))
	}
	if !p.end.Call(service+"TracedCall", &request, response.Interface()) {
		return false
	}
	traceMust(gob.NewDecoder(bytes.NewReader(response.Elem().Field(0).Bytes())).Decode(reply))
	receipt := traceReply(fields, reflect.ValueOf(reply)).with("from", p.peer).with("at", place)
	requestTerm, _ := fields["term"].(int64)
	replyTerm, _ := receipt["term"].(int64)
	t.mu.Lock()
	defer t.mu.Unlock()
	goroutine := ""
	if replyTerm > requestTerm || len(t.heldReplies) > 0 {
		goroutine = traceGoroutine()
	}
	t.writeHeldReply(goroutine)
	t.heldReplies[goroutine] = &traceHeldReply{receipt: receipt}
	// Any other reply may be counted without the lock, so it has to be written now.
	if replyTerm <= requestTerm || t.holder == goroutine {
		t.writeHeldReply(goroutine)
	}
	return true
}

// TracedCall is the RPC handler that calls yours.
func (rf *Raft) TracedCall(request *[]byte, response *TracedReply) {
	var from int
	var name string
	body := bytes.NewBuffer(*request)
	_, err := fmt.Fscanln(body, &from, &name)
	traceMust(err)
	method := reflect.ValueOf(rf).MethodByName(name)
	if !method.IsValid() {
		panic("trace: Raft has no exported method " + name)
	}
	args := reflect.New(method.Type().In(0))
	reply := reflect.New(method.Type().In(1).Elem())
	traceMust(gob.NewDecoder(body).DecodeValue(args))
	fields := traceRequest(name, args.Elem())

	t := rf.mu.tracer
	goroutine := traceGoroutine()
	handler := &traceHandler{receipt: fields.with("from", from)}
	t.mu.Lock()
	t.handlers[goroutine] = handler
	t.mu.Unlock()

	method.Call([]reflect.Value{args.Elem(), reply})

	response.TracedBody = traceEncode(reply.Interface())
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.handlers, goroutine)
	t.writeReceipt(handler)
	sent := traceReply(fields, reply).with("to", from)
	if handler.unlockedAt != "" {
		sent["at"] = handler.unlockedAt
	}
	t.write("send", sent)
}

func traceEncode(value interface{}) []byte {
	var buffer bytes.Buffer
	traceMust(gob.NewEncoder(&buffer).Encode(value))
	return buffer.Bytes()
}

func traceRequest(method string, args reflect.Value) traceFields {
	fields := traceScalars(args)
	name := traceName(method)
	switch {
	case strings.Contains(name, "append"):
		fields["type"] = "AppendEntries"
		if entries := traceField(args, "entries"); entries.Kind() == reflect.Slice {
			terms, termAt := make([]int64, entries.Len()), traceTermReader(entries)
			for position := range terms {
				terms[position] = termAt(position)
			}
			fields["entries"] = terms
		}
	case strings.Contains(name, "prevote"):
		fields["type"] = "PreVote"
	case strings.Contains(name, "vote"):
		fields["type"] = "RequestVote"
	case strings.Contains(name, "snapshot"):
		fields["type"] = "InstallSnapshot"
	default:
		fields["type"] = method
	}
	return fields
}

func traceReply(request traceFields, reply reflect.Value) traceFields {
	fields := traceScalars(reply)
	fields["type"] = request["type"].(string) + "Reply"
	fields["requestTerm"] = request["term"]
	delete(fields, "matchIndex")
	if prev, found := request["prevLogIndex"].(int64); found {
		entries, _ := request["entries"].([]int64)
		fields["matchIndex"] = prev + int64(len(entries))
	}
	if isPreVote, found := request["preVote"]; found {
		fields["preVote"] = isPreVote
	}
	return fields
}

// traceScalars returns the numbers and booleans of a struct, and the lengths of its slices.
func traceScalars(message reflect.Value) traceFields {
	message = reflect.Indirect(message)
	fields := traceFields{}
	for index := 0; message.Kind() == reflect.Struct && index < message.NumField(); index++ {
		field := message.Type().Field(index)
		if field.PkgPath != "" {
			continue // RPCs do not carry lower-case fields.
		}
		name := field.Name
		if translated, found := traceNames[name]; found {
			name = translated
		}
		if known, found := traceKnownFields[strings.ToLower(name)]; found {
			name = known
		} else if traceOwnFields[strings.ToLower(name)] {
			name = "own" + name
		}
		switch value := message.Field(index); {
		case value.Kind() == reflect.Bool:
			fields[name] = value.Bool()
		case value.Kind() >= reflect.Int && value.Kind() <= reflect.Uint64:
			fields[name] = traceNumber(value)
		case value.Kind() == reflect.Slice && traceName(name) != "entries":
			fields[name] = value.Len()
		}
	}
	return fields
}

var traceKnownFields = map[string]string{"term": "term", "prevlogindex": "prevLogIndex",
	"matchindex": "matchIndex", "prevote": "preVote", "isprevote": "preVote"}

// The checker ignores case, so it would take a field with one of these names for the kit's own.
var traceOwnFields = map[string]bool{"node": true, "event": true, "time": true, "type": true,
	"from": true, "to": true, "requestterm": true}

func (fields traceFields) with(name string, value interface{}) traceFields {
	copied := traceFields{name: value}
	for other, value := range fields {
		copied[other] = value
	}
	return copied
}

// The state machine

// interceptApplies replaces a channel with one whose messages are printed and passed on. That
// buffers one message, so a deadlock on the channel can take one more entry to appear.
func (t *tracer) interceptApplies(variable reflect.Value) {
	service := reflect.ValueOf(variable.Interface())
	raft := reflect.MakeChan(reflect.ChanOf(reflect.BothDir, variable.Type().Elem()), 0)
	variable.Set(raft)
	// In some years' labs, a snapshot on the channel is only an offer, which may be out of date.
	offersSnapshots := reflect.ValueOf(t.rf).MethodByName("CondInstallSnapshot").IsValid()
	go func() {
		for message, isOpen := raft.Recv(); isOpen; message, isOpen = raft.Recv() {
			shift := atomic.LoadInt64(&traceIndexShift)
			if valid := traceField(message, "snapshotvalid"); valid.IsValid() && valid.Bool() {
				if !offersSnapshots {
					index := traceNumber(traceField(message, "snapshotindex")) - shift
					t.event("apply-snapshot", traceFields{"index": index})
				}
			} else if valid := traceField(message, "commandvalid"); !valid.IsValid() || valid.Bool() {
				index := traceNumber(traceField(message, "commandindex")) - shift
				t.event("apply", traceFields{"index": index, "command": traceText(traceField(message, "command"))})
			}
			service.Send(message)
		}
		service.Close()
	}()
}

// Crashes and deadlocks

// watchKill prints a crash once the node is killed, if Raft has the labs' method for that.
func (t *tracer) watchKill() {
	killable, isKillable := interface{}(t.rf).(interface{ killed() bool })
	for isStopped := !isKillable; !isStopped; time.Sleep(traceWatchInterval) {
		t.mu.Lock()
		isStopped = t.stopped
		isMade := t.hasState
		t.mu.Unlock()
		// Some implementations take the lock in killed, which must not happen during Make.
		if isMade && killable.killed() {
			t.stop()
		}
	}
}

// watchLock reports a lock that is not released, and writes the replies that have been dropped.
func (t *tracer) watchLock() {
	acquisitions := 0
	for isStopped := false; !isStopped; time.Sleep(traceWatchInterval) {
		t.mu.Lock()
		t.heldIntervals++
		if t.holder == "" || t.acquisitions != acquisitions {
			t.heldIntervals = 0
		}
		if t.heldIntervals == traceBlockedIntervals {
			t.write("blocked", traceFields{"at": t.holderPlace()})
		}
		for goroutine, reply := range t.heldReplies {
			if reply.intervals++; reply.intervals >= traceDroppedIntervals && !reply.isWaiting {
				t.writeHeldReply(goroutine)
			}
		}
		acquisitions = t.acquisitions
		isStopped = t.stopped
		t.mu.Unlock()
	}
}

// holderPlace returns where the goroutine that holds the lock is now. If it has ended without
// releasing the lock, this returns where it took it.
func (t *tracer) holderPlace() string {
	dump := make([]byte, 16<<20)
	dump = dump[:runtime.Stack(dump, true)]
	for _, stack := range strings.Split(string(dump), "\n\n") {
		if !strings.HasPrefix(stack, "goroutine "+t.holder+" ") {
			continue
		}
		// After the heading, each frame has a line with its call and one with its file.
		lines := strings.Split(stack, "\n")
		for index := 2; index < len(lines); index += 2 {
			place := strings.Split(strings.TrimSpace(lines[index]), " +0x")[0]
			call := lines[index-1]
			colon := strings.LastIndex(place, ":")
			if arguments := strings.LastIndex(call, "("); colon > 0 && arguments > 0 &&
				traceIsOwnFile(place[:colon]) {
				return path.Base(place) + " in " + traceFunction(call[:arguments])
			}
		}
	}
	return t.lockedAt.place()
}

// Reflection and stacks

func traceName(name string) string {
	if translated, found := traceNames[name]; found {
		name = translated
	}
	return strings.ToLower(name)
}

type traceFieldKey struct {
	owner reflect.Type
	name  string
}

var traceFieldIndexes sync.Map

func traceFieldIndex(owner reflect.Type, name string) int {
	if index, isKnown := traceFieldIndexes.Load(traceFieldKey{owner, name}); isKnown {
		return index.(int)
	}
	index := owner.NumField() - 1
	for index >= 0 && traceName(owner.Field(index).Name) != name {
		index--
	}
	traceFieldIndexes.Store(traceFieldKey{owner, name}, index)
	return index
}

// traceField returns the field of a struct that has this name in lower case, or the zero Value.
func traceField(owner reflect.Value, name string) reflect.Value {
	if owner = reflect.Indirect(owner); owner.Kind() == reflect.Struct {
		if index := traceFieldIndex(owner.Type(), name); index >= 0 {
			return owner.Field(index)
		}
	}
	return reflect.Value{}
}

func traceNumber(value reflect.Value) int64 {
	if value.Kind() >= reflect.Uint && value.Kind() <= reflect.Uint64 {
		return int64(value.Uint())
	}
	return value.Int()
}

// traceGoroutine returns the number of the calling goroutine, which heads its stack trace.
func traceGoroutine() string {
	heading := make([]byte, 32)
	return strings.Fields(string(heading[:runtime.Stack(heading, false)]))[1]
}

type traceStack [12]uintptr

func traceCallers() (stack traceStack) {
	runtime.Callers(2, stack[:])
	return stack
}

func (stack traceStack) find(matches func(runtime.Frame) bool) runtime.Frame {
	frames := runtime.CallersFrames(stack[:])
	for hasMore := stack[0] != 0; hasMore; {
		var frame runtime.Frame
		if frame, hasMore = frames.Next(); matches(frame) {
			return frame
		}
	}
	return runtime.Frame{}
}

func (stack traceStack) contains(function string) bool {
	return stack.find(func(frame runtime.Frame) bool { return frame.Function == function }).PC != 0
}

// ownFrame returns the innermost frame that is in your code.
func (stack traceStack) ownFrame() runtime.Frame {
	return stack.find(func(frame runtime.Frame) bool { return traceIsOwnFile(frame.File) })
}

// place describes that frame, as in "raft.go:88 in RequestVote".
func (stack traceStack) place() string {
	if place, isKnown := tracePlaces.Load(stack); isKnown {
		return place.(string)
	}
	place := ""
	if frame := stack.ownFrame(); frame.PC != 0 {
		place = fmt.Sprintf("%s:%d in %s", path.Base(frame.File), frame.Line, traceFunction(frame.Function))
	}
	tracePlaces.Store(stack, place)
	return place
}

var tracePlaces sync.Map

var _, traceFile, _, _ = runtime.Caller(0)

func traceIsOwnFile(file string) bool {
	return file != traceFile && path.Dir(file) == path.Dir(traceFile)
}

// traceFunction shortens a name such as "lab/raft.(*Raft).ticker.func1" to "ticker".
func traceFunction(name string) string {
	for _, part := range strings.Split(path.Base(name), ".")[1:] {
		if !strings.HasPrefix(part, "(") {
			return part
		}
	}
	return name
}

func traceMust(err error) {
	if err != nil {
		panic("trace: " + err.Error())
	}
}
