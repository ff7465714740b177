// Package raft is a lab in the layout of 2020, which has no go.mod and no snapshots. Its log is a
// slice of ApplyMsg, its term and role are atomics, its requests have lengths in place of indexes,
// and a candidate steps down only when its main loop gets a signal.
package raft

import (
	"bytes"
	"math/rand"
	"sync"
	"sync/atomic"
	"time"

	"../labgob"
	"../labrpc"
)

type ApplyMsg struct {
	CommandValid bool
	Command      interface{}
	CommandIndex int
	CommandTerm  int
}

type Raft struct {
	sync.Mutex
	peers     []*labrpc.ClientEnd
	persister *Persister
	me        int
	heard     chan int

	term     atomic.Int64
	state    atomic.Value
	votedFor *int
	history  []ApplyMsg

	commitLength          int
	nextIndex, matchIndex map[int]int
}

type saved struct {
	Term    int
	Vote    []int
	History []ApplyMsg
}

func Make(peers []*labrpc.ClientEnd, me int, persister *Persister, applyCh chan ApplyMsg) *Raft {
	rf := &Raft{peers: peers, persister: persister, me: me, heard: make(chan int, 100)}
	rf.state.Store("follower")
	if data := persister.ReadRaftState(); len(data) > 0 {
		var it saved
		labgob.NewDecoder(bytes.NewBuffer(data)).Decode(&it)
		rf.term.Store(int64(it.Term))
		if rf.history = it.History; len(it.Vote) > 0 {
			rf.votedFor = &it.Vote[0]
		}
	}
	go rf.run()
	go rf.feed(applyCh)
	return rf
}

func (rf *Raft) Kill()               {}
func (rf *Raft) now() int            { return int(rf.term.Load()) }
func (rf *Raft) is(role string) bool { return rf.state.Load() == role }

func (rf *Raft) persist() {
	it := saved{Term: rf.now(), History: rf.history}
	if rf.votedFor != nil {
		it.Vote = []int{*rf.votedFor}
	}
	var buffer bytes.Buffer
	labgob.NewEncoder(&buffer).Encode(it)
	rf.persister.SaveRaftState(buffer.Bytes())
}

func (rf *Raft) termOf(length int) int {
	if length == 0 {
		return -1
	}
	return rf.history[length-1].CommandTerm
}

func (rf *Raft) GetState() (int, bool) {
	rf.Lock()
	defer rf.Unlock()
	return rf.now(), rf.is("leader")
}

func (rf *Raft) Start(command interface{}) (int, int, bool) {
	rf.Lock()
	defer rf.Unlock()
	if !rf.is("leader") {
		return -1, -1, false
	}
	rf.history = append(rf.history, ApplyMsg{true, command, len(rf.history) + 1, rf.now()})
	rf.persist()
	return len(rf.history), rf.now(), true
}

func (rf *Raft) feed(applyCh chan ApplyMsg) {
	for applied := 0; ; time.Sleep(10 * time.Millisecond) {
		rf.Lock()
		due := append([]ApplyMsg(nil), rf.history[applied:rf.commitLength]...)
		applied = rf.commitLength
		rf.Unlock()
		for _, message := range due {
			applyCh <- message
		}
	}
}

func (rf *Raft) run() {
	for {
		if rf.is("leader") {
			rf.replicate()
			time.Sleep(70 * time.Millisecond)
			continue
		}
		select {
		case term := <-rf.heard:
			rf.yield(term)
		case <-time.After(time.Duration(350+rand.Intn(250)) * time.Millisecond):
			rf.elect()
		}
	}
}

func (rf *Raft) signal(term int) {
	select {
	case rf.heard <- term:
	default:
	}
}

func (rf *Raft) yield(term int) {
	rf.Lock()
	defer rf.Unlock()
	if term == rf.now() {
		rf.state.Store("follower")
	}
}

func (rf *Raft) catchUp(term int) {
	if term > rf.now() {
		rf.term.Store(int64(term))
		rf.state.Store("follower")
		rf.votedFor = nil
		rf.persist()
	}
}

type RequestVoteArgs struct{ Term, CandidateId, LogLength, LogTerm int }

type RequestVoteReply struct {
	Term int
	Vote bool
}

func (rf *Raft) elect() {
	rf.Lock()
	defer rf.Unlock()
	if rf.is("leader") {
		return
	}
	rf.term.Add(1)
	rf.state.Store("candidate")
	rf.votedFor = &rf.me
	rf.persist()
	args, votes := RequestVoteArgs{rf.now(), rf.me, len(rf.history), rf.termOf(len(rf.history))}, new(int)
	for peer := range rf.peers {
		if peer != rf.me {
			go rf.solicit(peer, args, votes)
		}
	}
}

func (rf *Raft) solicit(peer int, args RequestVoteArgs, votes *int) {
	var reply RequestVoteReply
	if !rf.peers[peer].Call("Raft.RequestVote", &args, &reply) {
		return
	}
	rf.Lock()
	defer rf.Unlock()
	if rf.catchUp(reply.Term); !reply.Vote || rf.now() != args.Term || !rf.is("candidate") {
		return
	}
	if *votes++; *votes >= len(rf.peers)/2 {
		rf.nextIndex, rf.matchIndex = map[int]int{}, map[int]int{}
		for peer := range rf.peers {
			rf.nextIndex[peer] = len(rf.history)
		}
		rf.state.Store("leader")
		rf.signal(0)
	}
}

func (rf *Raft) RequestVote(args *RequestVoteArgs, reply *RequestVoteReply) {
	rf.Lock()
	defer rf.Unlock()
	rf.catchUp(args.Term)
	reply.Term = rf.now()
	own := rf.termOf(len(rf.history))
	isBehind := args.LogTerm < own || (args.LogTerm == own && args.LogLength < len(rf.history))
	if args.Term < rf.now() || isBehind || (rf.votedFor != nil && *rf.votedFor != args.CandidateId) {
		return
	}
	rf.votedFor, reply.Vote = &args.CandidateId, true
	rf.persist()
	rf.signal(args.Term)
}

type LogRequest struct {
	Term, PrefixLength, PrefixTerm, CommitLength int
	Suffix                                       []ApplyMsg
}

type LogResponse struct {
	Term, Retry int
	Success     bool
}

func (rf *Raft) replicate() {
	rf.Lock()
	defer rf.Unlock()
	for peer := range rf.peers {
		if prefix := rf.nextIndex[peer]; peer != rf.me && rf.is("leader") {
			suffix := append([]ApplyMsg(nil), rf.history[prefix:]...)
			go rf.push(peer, &LogRequest{rf.now(), prefix, rf.termOf(prefix), rf.commitLength, suffix})
		}
	}
}

func (rf *Raft) push(peer int, request *LogRequest) {
	var response LogResponse
	if !rf.peers[peer].Call("Raft.Sync", request, &response) {
		return
	}
	rf.Lock()
	defer rf.Unlock()
	if rf.catchUp(response.Term); rf.now() != request.Term {
		return
	}
	if !response.Success {
		rf.nextIndex[peer] = max(response.Retry, rf.matchIndex[peer])
		return
	}
	length := max(rf.matchIndex[peer], request.PrefixLength+len(request.Suffix))
	rf.nextIndex[peer], rf.matchIndex[peer] = length, length
	for ; length > rf.commitLength; length-- {
		copies := 1
		for _, matched := range rf.matchIndex {
			if matched >= length {
				copies++
			}
		}
		if 2*copies > len(rf.peers) && rf.termOf(length) == rf.now() {
			rf.commitLength = length
		}
	}
}

func (rf *Raft) Sync(request *LogRequest, response *LogResponse) {
	rf.Lock()
	defer rf.Unlock()
	rf.catchUp(request.Term)
	if response.Term, response.Retry = rf.now(), rf.commitLength; request.Term < rf.now() {
		return
	}
	rf.signal(request.Term)
	if request.PrefixLength > len(rf.history) || rf.termOf(request.PrefixLength) != request.PrefixTerm {
		return
	}
	length := request.PrefixLength
	for _, message := range request.Suffix {
		if length++; length > len(rf.history) || rf.termOf(length) != message.CommandTerm {
			rf.history = append(rf.history[:length-1], message)
		}
	}
	// A request reaches to the end of its leader's log, so older entries beyond it are dead.
	if length < len(rf.history) && rf.termOf(len(rf.history)) < request.Term {
		rf.history = rf.history[:length]
	}
	rf.persist()
	rf.commitLength = max(rf.commitLength, min(request.CommitLength, length))
	response.Success = true
}
