// Package raft is a lab in the layout of 2025, with the names of Figure 2, a dummy entry, a ticker
// that polls, and a goroutine for each call.
package raft

import (
	"bytes"
	"math/rand"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"6.5840/labgob"
	"6.5840/labrpc"
	"6.5840/raftapi"
	"6.5840/tester1"
)

type Role int

const (
	Follower Role = iota
	Candidate
	Leader
)

type Entry struct {
	Term    int
	Command interface{}
}

type Raft struct {
	mu        sync.Mutex
	peers     []*labrpc.ClientEnd
	persister *tester.Persister
	me        int
	dead      int32
	applyCh   chan raftapi.ApplyMsg
	changed   *sync.Cond

	currentTerm int
	votedFor    int
	// log[0] stands for the last entry of the snapshot.
	log               []Entry
	lastIncludedIndex int
	snapshot          []byte

	role        Role
	deadline    time.Time
	commitIndex int
	lastApplied int
	nextIndex   []int
	matchIndex  []int
}

func Make(peers []*labrpc.ClientEnd, me int, persister *tester.Persister, applyCh chan raftapi.ApplyMsg) raftapi.Raft {
	rf := &Raft{}
	rf.peers = peers
	rf.persister = persister
	rf.me = me
	rf.applyCh = applyCh
	rf.changed = sync.NewCond(&rf.mu)
	rf.votedFor = -1
	rf.log = []Entry{{}}
	rf.nextIndex = make([]int, len(peers))
	rf.matchIndex = make([]int, len(peers))
	rf.readPersist(persister.ReadRaftState())
	rf.snapshot = persister.ReadSnapshot()
	rf.commitIndex = rf.lastIncludedIndex
	rf.lastApplied = rf.lastIncludedIndex
	rf.resetTimer()
	go rf.ticker()
	go rf.applier()
	return rf
}

func (rf *Raft) Kill() {
	atomic.StoreInt32(&rf.dead, 1)
}

func (rf *Raft) killed() bool {
	return atomic.LoadInt32(&rf.dead) == 1
}

func (rf *Raft) GetState() (int, bool) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	return rf.currentTerm, rf.role == Leader
}

func (rf *Raft) Start(command interface{}) (int, int, bool) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if rf.role != Leader {
		return -1, -1, false
	}
	rf.log = append(rf.log, Entry{rf.currentTerm, command})
	rf.persist()
	rf.broadcast()
	return rf.lastIndex(), rf.currentTerm, true
}

func (rf *Raft) Snapshot(index int, snapshot []byte) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if index <= rf.lastIncludedIndex {
		return
	}
	rf.log = append([]Entry(nil), rf.log[index-rf.lastIncludedIndex:]...)
	rf.lastIncludedIndex, rf.snapshot = index, snapshot
	rf.persist()
}

func (rf *Raft) persist() {
	var buffer bytes.Buffer
	encoder := labgob.NewEncoder(&buffer)
	encoder.Encode(rf.currentTerm)
	encoder.Encode(rf.votedFor)
	encoder.Encode(rf.lastIncludedIndex)
	encoder.Encode(rf.log)
	rf.persister.Save(buffer.Bytes(), rf.snapshot)
}

func (rf *Raft) readPersist(data []byte) {
	if len(data) == 0 {
		return
	}
	decoder := labgob.NewDecoder(bytes.NewBuffer(data))
	var term, vote, base int
	var log []Entry
	if decoder.Decode(&term) != nil || decoder.Decode(&vote) != nil || decoder.Decode(&base) != nil ||
		decoder.Decode(&log) != nil {
		panic("the saved state is damaged")
	}
	rf.currentTerm, rf.votedFor, rf.lastIncludedIndex, rf.log = term, vote, base, log
}

func (rf *Raft) lastIndex() int {
	return rf.lastIncludedIndex + len(rf.log) - 1
}

func (rf *Raft) termAt(index int) int {
	return rf.log[index-rf.lastIncludedIndex].Term
}

func (rf *Raft) resetTimer() {
	rf.deadline = time.Now().Add(time.Duration(300+rand.Int63()%300) * time.Millisecond)
}

func (rf *Raft) adopt(term int) {
	if term > rf.currentTerm {
		if rf.role == Leader {
			rf.resetTimer()
		}
		rf.currentTerm, rf.votedFor, rf.role = term, -1, Follower
		rf.persist()
	}
}

func (rf *Raft) leads(term int) bool {
	return rf.role == Leader && rf.currentTerm == term
}

type RequestVoteArgs struct {
	Term, CandidateId, LastLogIndex, LastLogTerm int
}

type RequestVoteReply struct {
	Term        int
	VoteGranted bool
}

func (rf *Raft) ticker() {
	for !rf.killed() {
		rf.mu.Lock()
		if rf.role != Leader && time.Now().After(rf.deadline) {
			rf.startElection()
		}
		rf.mu.Unlock()
		time.Sleep(10 * time.Millisecond)
	}
}

func (rf *Raft) startElection() {
	rf.currentTerm++
	rf.role, rf.votedFor = Candidate, rf.me
	rf.persist()
	rf.resetTimer()
	args := RequestVoteArgs{rf.currentTerm, rf.me, rf.lastIndex(), rf.termAt(rf.lastIndex())}
	votes := 1
	for peer := range rf.peers {
		if peer == rf.me {
			continue
		}
		go func() {
			var reply RequestVoteReply
			if !rf.peers[peer].Call("Raft.RequestVote", &args, &reply) {
				return
			}
			rf.mu.Lock()
			defer rf.mu.Unlock()
			rf.adopt(reply.Term)
			if reply.VoteGranted && rf.role == Candidate && rf.currentTerm == args.Term {
				if votes++; votes > len(rf.peers)/2 {
					rf.becomeLeader()
				}
			}
		}()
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
	if args.LastLogTerm < lastTerm || (args.LastLogTerm == lastTerm && args.LastLogIndex < rf.lastIndex()) {
		return
	}
	rf.votedFor = args.CandidateId
	rf.persist()
	rf.resetTimer()
	reply.VoteGranted = true
}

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
	Data                                                []byte
}

type InstallSnapshotReply struct {
	Term int
}

func (rf *Raft) becomeLeader() {
	rf.role = Leader
	tester.Annotate("leader", "elected", "")
	for peer := range rf.peers {
		rf.nextIndex[peer], rf.matchIndex[peer] = rf.lastIndex()+1, 0
	}
	go rf.sendHeartbeats(rf.currentTerm)
}

func (rf *Raft) sendHeartbeats(term int) {
	for !rf.killed() {
		rf.mu.Lock()
		if !rf.leads(term) {
			rf.mu.Unlock()
			return
		}
		rf.broadcast()
		rf.mu.Unlock()
		time.Sleep(100 * time.Millisecond)
	}
}

func (rf *Raft) broadcast() {
	for peer := range rf.peers {
		if peer != rf.me {
			go rf.replicate(peer, rf.currentTerm)
		}
	}
}

func (rf *Raft) replicate(peer, term int) {
	rf.mu.Lock()
	if !rf.leads(term) {
		rf.mu.Unlock()
		return
	}
	prev := rf.nextIndex[peer] - 1
	if prev < rf.lastIncludedIndex {
		args := InstallSnapshotArgs{term, rf.me, rf.lastIncludedIndex, rf.log[0].Term, rf.snapshot}
		rf.mu.Unlock()
		rf.sendSnapshot(peer, &args)
		return
	}
	entries := append([]Entry(nil), rf.log[prev+1-rf.lastIncludedIndex:]...)
	args := AppendEntriesArgs{term, rf.me, prev, rf.termAt(prev), rf.commitIndex, entries}
	rf.mu.Unlock()
	reply := &AppendEntriesReply{}
	if !rf.peers[peer].Call("Raft.AppendEntries", &args, reply) {
		return
	}
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if rf.adopt(reply.Term); !rf.leads(args.Term) {
		return
	}
	if reply.Success {
		rf.matchIndex[peer] = max(rf.matchIndex[peer], prev+len(entries))
		rf.nextIndex[peer] = rf.matchIndex[peer] + 1
		rf.advanceCommit()
	} else if rf.nextIndex[peer] == prev+1 {
		rf.nextIndex[peer] = max(min(reply.RetryIndex, rf.lastIndex()+1), 1)
	}
}

func (rf *Raft) sendSnapshot(peer int, args *InstallSnapshotArgs) {
	var reply InstallSnapshotReply
	if !rf.peers[peer].Call("Raft.InstallSnapshot", args, &reply) {
		return
	}
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if rf.adopt(reply.Term); rf.leads(args.Term) {
		rf.matchIndex[peer] = max(rf.matchIndex[peer], args.LastIncludedIndex)
		rf.nextIndex[peer] = rf.matchIndex[peer] + 1
	}
}

func (rf *Raft) advanceCommit() {
	stored := append([]int(nil), rf.matchIndex...)
	stored[rf.me] = rf.lastIndex()
	sort.Ints(stored)
	index := stored[(len(stored)-1)/2]
	if index > rf.commitIndex && rf.termAt(index) == rf.currentTerm {
		rf.commitIndex = index
		rf.changed.Broadcast()
	}
}

// hearLeader handles the term of a leader's request, and reports whether that leader is current.
func (rf *Raft) hearLeader(term int) bool {
	if term < rf.currentTerm {
		return false
	}
	rf.adopt(term)
	rf.role = Follower
	rf.resetTimer()
	return true
}

func (rf *Raft) AppendEntries(args *AppendEntriesArgs, reply *AppendEntriesReply) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	isCurrent := rf.hearLeader(args.Term)
	if reply.Term = rf.currentTerm; !isCurrent {
		return
	}
	prev := args.PrevLogIndex
	if prev < rf.lastIncludedIndex || prev > rf.lastIndex() || rf.termAt(prev) != args.PrevLogTerm {
		reply.RetryIndex = rf.commitIndex + 1
		return
	}
	for offset, entry := range args.Entries {
		if index := prev + 1 + offset; index > rf.lastIndex() || rf.termAt(index) != entry.Term {
			rf.log = append(rf.log[:index-rf.lastIncludedIndex], args.Entries[offset:]...)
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
	isCurrent := rf.hearLeader(args.Term)
	reply.Term = rf.currentTerm
	index := args.LastIncludedIndex
	if !isCurrent || index <= rf.commitIndex {
		return
	}
	if index <= rf.lastIndex() && rf.termAt(index) == args.LastIncludedTerm {
		rf.log = append([]Entry(nil), rf.log[index-rf.lastIncludedIndex:]...)
	} else {
		rf.log = []Entry{{Term: args.LastIncludedTerm}}
	}
	rf.lastIncludedIndex, rf.commitIndex, rf.snapshot = index, index, args.Data
	rf.persist()
	rf.changed.Broadcast()
}

func (rf *Raft) applier() {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	for !rf.killed() {
		var message raftapi.ApplyMsg
		if rf.lastApplied < rf.lastIncludedIndex {
			rf.lastApplied = rf.lastIncludedIndex
			message = raftapi.ApplyMsg{SnapshotValid: true, Snapshot: rf.snapshot,
				SnapshotIndex: rf.lastApplied, SnapshotTerm: rf.log[0].Term}
		} else if rf.lastApplied < rf.commitIndex {
			rf.lastApplied++
			command := rf.log[rf.lastApplied-rf.lastIncludedIndex].Command
			message = raftapi.ApplyMsg{CommandValid: true, Command: command, CommandIndex: rf.lastApplied}
		} else {
			rf.changed.Wait()
			continue
		}
		rf.mu.Unlock()
		rf.applyCh <- message
		rf.mu.Lock()
	}
}
