// Package raft is a small Raft in the style of a course's lab, traced with the kit in
// examples/traces/labkit.go. The environment variable BUG plants one of the usual bugs in it.
package raft

import (
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const heartbeatInterval = 100 * time.Millisecond

func hasBug(name string) bool {
	return os.Getenv("BUG") == name
}

// Style has the choices in which correct solutions differ.
type Style struct {
	// Whether a leader commits in a loop of its own, instead of after each reply.
	commitsLazily bool
	// Whether a leader begins its term with an entry that the state machine does not see.
	appendsNoOp bool
	// Whether a leader sends a peer nothing while a call to it is open.
	awaitsReplies bool
	// The least election timeout. The greatest is twice as long.
	timeoutMs int
}

type Entry struct {
	Term    int
	Command interface{}
}

type ApplyMsg struct {
	CommandValid  bool
	Command       interface{}
	CommandIndex  int
	SnapshotValid bool
	SnapshotIndex int
}

type Raft struct {
	mu      TracedMutex
	peers   []*TracedPeer
	me      int
	disk    *Disk
	network *Network
	style   Style
	dead    atomic.Bool
	applyCh chan ApplyMsg
	changed *sync.Cond

	currentTerm int
	votedFor    int
	// log[0] stands for the last entry of the snapshot, and has the index base.
	log  []Entry
	base int

	role        string
	deadline    time.Time
	commitIndex int
	lastApplied int
	nextIndex   []int
	matchIndex  []int
	openCalls   []int
}

func (rf *Raft) traceState() TraceState {
	return TraceState{Term: rf.currentTerm, Role: rf.role, VotedFor: rf.votedFor,
		CommitIndex: rf.commitIndex, Log: rf.log, FirstIndex: rf.base,
		LastIncludedIndex: rf.base, LastIncludedTerm: rf.log[0].Term,
		MatchIndex: rf.matchIndex, NextIndex: rf.nextIndex, Timer: rf.deadline}
}

func Make(peers []*End, me int, disk *Disk, applyCh chan ApplyMsg, style Style) *Raft {
	rf := &Raft{me: me, disk: disk, network: peers[me].network, style: style, role: "follower"}
	rf.peers = rf.startTrace(peers, me, &applyCh)
	rf.applyCh = applyCh
	rf.changed = sync.NewCond(&rf.mu)
	rf.nextIndex = make([]int, len(peers))
	rf.matchIndex = make([]int, len(peers))
	rf.openCalls = make([]int, len(peers))

	rf.mu.Lock()
	rf.currentTerm = disk.saved.Term
	rf.votedFor = disk.saved.VotedFor
	rf.base = disk.saved.Base
	rf.log = slices.Clone(disk.saved.Log)
	rf.commitIndex = rf.base
	rf.lastApplied = rf.base
	if hasBug("skips-an-entry") && rf.lastIndex() > rf.base {
		rf.lastApplied++
	}
	rf.resetTimer()
	rf.mu.Unlock()

	go rf.ticker()
	go rf.applier()
	return rf
}

func (rf *Raft) Kill() {
	rf.dead.Store(true)
}

func (rf *Raft) killed() bool {
	return rf.dead.Load()
}

func (rf *Raft) GetState() (term int, isLeader bool) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	return rf.currentTerm, rf.role == "leader"
}

func (rf *Raft) Start(command interface{}) (isLeader bool) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if rf.role != "leader" {
		return false
	}
	rf.log = append(rf.log, Entry{rf.currentTerm, command})
	rf.persist()
	rf.broadcast()
	return true
}

func (rf *Raft) Snapshot(index int) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if index > rf.base {
		rf.log = slices.Clone(rf.log[index-rf.base:])
		rf.base = index
		rf.persist()
	}
}

func (rf *Raft) persist() {
	rf.disk.save(Saved{rf.currentTerm, rf.votedFor, rf.base, rf.log})
}

func (rf *Raft) lastIndex() int {
	return rf.base + len(rf.log) - 1
}

func (rf *Raft) termAt(index int) int {
	return rf.log[index-rf.base].Term
}

func (rf *Raft) resetTimer() {
	timeoutMs := rf.style.timeoutMs + rf.network.below(rf.style.timeoutMs)
	rf.deadline = time.Now().Add(time.Duration(timeoutMs) * time.Millisecond)
}

func (rf *Raft) adopt(term int) {
	if term > rf.currentTerm {
		if rf.role == "leader" {
			rf.resetTimer()
		}
		rf.currentTerm = term
		rf.votedFor = -1
		rf.role = "follower"
		rf.persist()
	}
}

func (rf *Raft) leads(term int) bool {
	return rf.role == "leader" && rf.currentTerm == term && !rf.killed()
}

// Elections

type RequestVoteArgs struct {
	Term, CandidateId, LastLogIndex, LastLogTerm int
}

type RequestVoteReply struct {
	Term        int
	VoteGranted bool
}

func (rf *Raft) ticker() {
	for isDead := false; !isDead; time.Sleep(10 * time.Millisecond) {
		rf.mu.Lock()
		isDead = rf.killed()
		if rf.role == "leader" {
			rf.advanceCommit()
		} else if time.Now().After(rf.deadline) && !isDead {
			rf.startElection()
		}
		rf.changed.Broadcast()
		rf.mu.Unlock()
	}
}

func (rf *Raft) startElection() {
	rf.currentTerm++
	rf.role = "candidate"
	rf.votedFor = rf.me
	rf.persist()
	rf.resetTimer()
	args := RequestVoteArgs{rf.currentTerm, rf.me, rf.lastIndex(), rf.termAt(rf.lastIndex())}
	votes := 1
	for peer := range rf.peers {
		if peer != rf.me {
			go rf.requestVote(peer, args, &votes)
		}
	}
}

func (rf *Raft) requestVote(peer int, args RequestVoteArgs, votes *int) {
	var reply RequestVoteReply
	if !rf.peers[peer].Call("Raft.RequestVote", &args, &reply) {
		return
	}
	rf.mu.Lock()
	defer rf.mu.Unlock()
	rf.adopt(reply.Term)
	if reply.VoteGranted && rf.role == "candidate" && rf.currentTerm == args.Term {
		if *votes++; *votes > len(rf.peers)/2 {
			rf.becomeLeader()
		}
	}
}

func (rf *Raft) RequestVote(args *RequestVoteArgs, reply *RequestVoteReply) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	rf.adopt(args.Term)
	reply.Term = rf.currentTerm
	if args.Term < rf.currentTerm || (rf.votedFor != -1 && rf.votedFor != args.CandidateId) {
		return
	}
	lastTerm := rf.termAt(rf.lastIndex())
	isLongEnough := args.LastLogIndex >= rf.lastIndex()
	if hasBug("refuses-equal-logs") && lastTerm > 0 {
		isLongEnough = args.LastLogIndex > rf.lastIndex()
	}
	if args.LastLogTerm < lastTerm || (args.LastLogTerm == lastTerm && !isLongEnough) {
		return
	}
	rf.votedFor = args.CandidateId
	rf.persist()
	rf.resetTimer()
	reply.VoteGranted = true
}

// Leaders

type AppendEntriesArgs struct {
	Term, LeaderId, PrevLogIndex, PrevLogTerm, LeaderCommit int
	Entries                                                 []Entry
}

type AppendEntriesReply struct {
	Term, RetryIndex int
	Success          bool
}

type InstallSnapshotArgs struct {
	Term, LeaderId, LastIncludedIndex, LastIncludedTerm int
}

type InstallSnapshotReply struct {
	Term int
}

func (rf *Raft) becomeLeader() {
	rf.role = "leader"
	for peer := range rf.peers {
		rf.nextIndex[peer] = rf.lastIndex() + 1
		if !hasBug("keeps-match-index") {
			rf.matchIndex[peer] = 0
		}
	}
	if rf.style.appendsNoOp {
		rf.log = append(rf.log, Entry{Term: rf.currentTerm})
		rf.persist()
	}
	go rf.sendHeartbeats(rf.currentTerm)
}

func (rf *Raft) sendHeartbeats(term int) {
	for isFirst := true; ; isFirst = false {
		rf.mu.Lock()
		if !rf.leads(term) {
			rf.mu.Unlock()
			return
		}
		round := &sync.WaitGroup{}
		if isFirst || !hasBug("no-idle-heartbeats") || rf.commitIndex < rf.lastIndex() {
			round = rf.broadcast()
		}
		rf.mu.Unlock()
		if hasBug("waits-for-dead-peer") {
			round.Wait()
		}
		time.Sleep(heartbeatInterval)
	}
}

func (rf *Raft) broadcast() *sync.WaitGroup {
	round := &sync.WaitGroup{}
	term := rf.currentTerm
	for peer := range rf.peers {
		if peer != rf.me && !(rf.style.awaitsReplies && rf.openCalls[peer] > 0) {
			round.Go(func() { rf.replicate(peer, term) })
		}
	}
	return round
}

// call releases the lock for the time of an RPC.
func (rf *Raft) call(peer int, method string, args, reply interface{}) bool {
	rf.openCalls[peer]++
	rf.mu.Unlock()
	isAnswered := rf.peers[peer].Call(method, args, reply)
	rf.mu.Lock()
	rf.openCalls[peer]--
	return isAnswered
}

func (rf *Raft) replicate(peer, term int) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if !rf.leads(term) {
		return
	}
	prev := rf.nextIndex[peer] - 1
	if prev < rf.base {
		rf.sendSnapshot(peer, term)
		return
	}
	entries := slices.Clone(rf.log[prev+1-rf.base:])
	args := AppendEntriesArgs{term, rf.me, prev, rf.termAt(prev), rf.commitIndex, entries}
	var reply AppendEntriesReply
	if !rf.call(peer, "Raft.AppendEntries", &args, &reply) {
		return
	}
	if rf.adopt(reply.Term); !rf.leads(term) {
		return
	}
	if !reply.Success {
		if rf.nextIndex[peer] == prev+1 {
			rf.nextIndex[peer] = max(min(reply.RetryIndex, rf.lastIndex()+1), 1)
		}
		return
	}
	rf.matchIndex[peer] = max(rf.matchIndex[peer], prev+len(entries))
	if hasBug("adds-to-next-index") {
		rf.nextIndex[peer] += len(entries)
	} else {
		rf.nextIndex[peer] = rf.matchIndex[peer] + 1
	}
	if !rf.style.commitsLazily {
		rf.advanceCommit()
	}
}

func (rf *Raft) sendSnapshot(peer, term int) {
	args := InstallSnapshotArgs{term, rf.me, rf.base, rf.log[0].Term}
	var reply InstallSnapshotReply
	if !rf.call(peer, "Raft.InstallSnapshot", &args, &reply) {
		return
	}
	if rf.adopt(reply.Term); rf.leads(term) {
		rf.matchIndex[peer] = max(rf.matchIndex[peer], args.LastIncludedIndex)
		rf.nextIndex[peer] = rf.matchIndex[peer] + 1
	}
}

func (rf *Raft) advanceCommit() {
	rf.matchIndex[rf.me] = rf.lastIndex()
	stored := slices.Sorted(slices.Values(rf.matchIndex))
	index := stored[(len(stored)-1)/2]
	if hasBug("commit-needs-all") {
		index = stored[0]
	}
	if index > rf.commitIndex && index <= rf.lastIndex() && rf.termAt(index) == rf.currentTerm {
		rf.commitIndex = index
		rf.changed.Broadcast()
	}
}

// Followers

// hearLeader handles the term of a leader's request, and returns whether that leader is current.
func (rf *Raft) hearLeader(term int, hasEntries bool) bool {
	if term < rf.currentTerm {
		if hasBug("stale-leader-resets-timer") {
			rf.resetTimer()
		}
		return false
	}
	rf.adopt(term)
	rf.role = "follower"
	if hasEntries || !hasBug("heartbeats-keep-timer") {
		rf.resetTimer()
	}
	return true
}

func (rf *Raft) AppendEntries(args *AppendEntriesArgs, reply *AppendEntriesReply) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	isCurrent := rf.hearLeader(args.Term, len(args.Entries) > 0)
	reply.Term = rf.currentTerm
	if !isCurrent {
		return
	}
	prev := args.PrevLogIndex
	if prev < rf.base || prev > rf.lastIndex() || rf.termAt(prev) != args.PrevLogTerm {
		reply.RetryIndex = rf.commitIndex + 1
		return
	}
	for offset, entry := range args.Entries {
		if index := prev + 1 + offset; index > rf.lastIndex() || rf.termAt(index) != entry.Term {
			rf.log = append(rf.log[:index-rf.base], args.Entries[offset:]...)
			rf.persist()
			break
		}
	}
	rf.commitIndex = max(rf.commitIndex, min(args.LeaderCommit, prev+len(args.Entries)))
	rf.changed.Broadcast()
	reply.Success = true
}

func (rf *Raft) InstallSnapshot(args *InstallSnapshotArgs, reply *InstallSnapshotReply) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	isCurrent := rf.hearLeader(args.Term, true)
	reply.Term = rf.currentTerm
	index := args.LastIncludedIndex
	if !isCurrent || index <= rf.commitIndex {
		return
	}
	if index <= rf.lastIndex() && rf.termAt(index) == args.LastIncludedTerm {
		rf.log = slices.Clone(rf.log[index-rf.base:])
	} else {
		rf.log = []Entry{{Term: args.LastIncludedTerm}}
	}
	rf.base = index
	rf.commitIndex = index
	rf.persist()
	rf.changed.Broadcast()
}

func (rf *Raft) applier() {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	defer close(rf.applyCh)
	for !rf.killed() {
		var message ApplyMsg
		if rf.lastApplied < rf.base {
			rf.lastApplied = rf.base
			message = ApplyMsg{SnapshotValid: true, SnapshotIndex: rf.base}
		} else if rf.lastApplied < rf.commitIndex {
			rf.lastApplied++
			command := rf.log[rf.lastApplied-rf.base].Command
			message = ApplyMsg{CommandValid: command != nil, Command: command}
			message.CommandIndex = rf.lastApplied
		} else {
			rf.changed.Wait()
			continue
		}
		if hasBug("applies-under-lock") {
			rf.applyCh <- message
			continue
		}
		rf.mu.Unlock()
		rf.applyCh <- message
		rf.mu.Lock()
	}
}
