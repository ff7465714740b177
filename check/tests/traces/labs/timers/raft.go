// Package raft is a lab in the layout of 2021, with CondInstallSnapshot. It has timers in a select,
// a read-write lock, entries that know their index, and a replicator for each peer.
package raft

import (
	"bytes"
	"math/rand"
	"sync"
	"sync/atomic"
	"time"

	"6.824/labgob"
	"6.824/labrpc"
)

type ApplyMsg struct {
	CommandValid bool
	Command      interface{}
	CommandIndex int

	SnapshotValid bool
	Snapshot      []byte
	SnapshotTerm  int
	SnapshotIndex int
}

const (
	StateFollower = iota + 1
	StateCandidate
	StateLeader
)

const (
	noLeader                = -1
	leaderHeartbeatInterval = 120 * time.Millisecond
)

type LogEntry struct {
	Index, Term int
	Command     interface{}
}

type Raft struct {
	mu        sync.RWMutex
	peers     []*labrpc.ClientEnd
	persister *Persister
	me        int
	dead      int32
	applyCh   chan ApplyMsg

	state       int
	currentTerm int
	votedFor    int
	// logs[0] has the index and the term of the snapshot's last entry.
	logs        []LogEntry
	commitIndex int
	lastApplied int
	nextIndex   []int
	matchIndex  []int

	random         *rand.Rand
	electionTimer  *time.Timer
	heartbeatTimer *time.Timer
	hasCommits     chan struct{}
	hasEntries     []chan struct{}
}

func Make(peers []*labrpc.ClientEnd, me int, persister *Persister, applyCh chan ApplyMsg) *Raft {
	rf := &Raft{persister: persister, me: me, state: StateFollower, votedFor: -1}
	rf.peers = peers
	rf.applyCh = applyCh
	rf.logs = make([]LogEntry, 1)
	rf.nextIndex, rf.matchIndex = make([]int, len(peers)), make([]int, len(peers))
	rf.random = rand.New(rand.NewSource(time.Now().UnixNano() + int64(me)))
	rf.electionTimer = time.NewTimer(rf.electionTimeout())
	rf.heartbeatTimer = time.NewTimer(leaderHeartbeatInterval)
	rf.hasCommits = make(chan struct{}, 1)
	if data := persister.ReadRaftState(); len(data) > 0 {
		var saved savedState
		labgob.NewDecoder(bytes.NewBuffer(data)).Decode(&saved)
		rf.currentTerm, rf.votedFor, rf.logs = saved.Term, saved.Vote, saved.Logs
	}
	rf.commitIndex, rf.lastApplied = rf.first().Index, rf.first().Index
	for range peers {
		rf.hasEntries = append(rf.hasEntries, make(chan struct{}, 1))
	}
	for peer := range peers {
		if peer != me {
			go rf.replicator(peer)
		}
	}
	go rf.ticker()
	go rf.applier()
	return rf
}

type savedState struct {
	Term, Vote int
	Logs       []LogEntry
}

func (rf *Raft) encode() []byte {
	var buffer bytes.Buffer
	labgob.NewEncoder(&buffer).Encode(savedState{rf.currentTerm, rf.votedFor, rf.logs})
	return buffer.Bytes()
}

func (rf *Raft) persist()              { rf.persister.SaveRaftState(rf.encode()) }
func (rf *Raft) Kill()                 { atomic.StoreInt32(&rf.dead, 1) }
func (rf *Raft) killed() bool          { return atomic.LoadInt32(&rf.dead) == 1 }
func (rf *Raft) first() LogEntry       { return rf.logs[0] }
func (rf *Raft) last() LogEntry        { return rf.logs[len(rf.logs)-1] }
func (rf *Raft) at(index int) LogEntry { return rf.logs[index-rf.first().Index] }

func (rf *Raft) has(index, term int) bool {
	return index >= rf.first().Index && index <= rf.last().Index && rf.at(index).Term == term
}

func (rf *Raft) electionTimeout() time.Duration {
	return time.Duration(400+rf.random.Intn(400)) * time.Millisecond
}

func signal(channel chan struct{}) {
	select {
	case channel <- struct{}{}:
	default:
	}
}

func (rf *Raft) GetState() (int, bool) {
	rf.mu.RLock()
	defer rf.mu.RUnlock()
	return rf.currentTerm, rf.state == StateLeader
}

func (rf *Raft) Start(command interface{}) (int, int, bool) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if rf.state != StateLeader {
		return -1, -1, false
	}
	rf.logs = append(rf.logs, LogEntry{rf.last().Index + 1, rf.currentTerm, command})
	rf.persist()
	for _, channel := range rf.hasEntries {
		signal(channel)
	}
	return rf.last().Index, rf.currentTerm, true
}

func (rf *Raft) compact(index, term int, snapshot []byte) {
	kept := []LogEntry{{Index: index, Term: term}}
	if rf.has(index, term) {
		kept = append(kept, rf.logs[index-rf.first().Index+1:]...)
	}
	rf.logs = kept
	rf.persister.SaveStateAndSnapshot(rf.encode(), snapshot)
}

func (rf *Raft) Snapshot(index int, snapshot []byte) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if index > rf.first().Index {
		rf.compact(index, rf.at(index).Term, snapshot)
	}
}

func (rf *Raft) CondInstallSnapshot(term int, index int, snapshot []byte) bool {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if index <= rf.commitIndex || rf.lastApplied < rf.commitIndex {
		return false
	}
	rf.compact(index, term, snapshot)
	rf.commitIndex, rf.lastApplied = index, index
	return true
}

func (rf *Raft) ticker() {
	for !rf.killed() {
		select {
		case <-rf.electionTimer.C:
			rf.mu.Lock()
			if rf.state != StateLeader {
				rf.campaign()
			}
			rf.electionTimer.Reset(rf.electionTimeout())
			rf.mu.Unlock()
		case <-rf.heartbeatTimer.C:
			rf.heartbeatTimer.Reset(leaderHeartbeatInterval)
			rf.sendHeartbeats()
		}
	}
}

func (rf *Raft) sendHeartbeats() {
	for peer := range rf.peers {
		if peer != rf.me {
			go rf.replicateOnce(peer)
		}
	}
}

func (rf *Raft) observeTerm(term int) {
	if term > rf.currentTerm {
		rf.state, rf.currentTerm, rf.votedFor = StateFollower, term, -1
		rf.persist()
	}
}

type RequestVoteRequest struct{ Term, CandidateId, LastLogIndex, LastLogTerm int }

type RequestVoteResponse struct {
	Term        int
	VoteGranted bool
}

func (rf *Raft) campaign() {
	rf.state, rf.currentTerm, rf.votedFor = StateCandidate, rf.currentTerm+1, rf.me
	rf.persist()
	request := &RequestVoteRequest{rf.currentTerm, rf.me, rf.last().Index, rf.last().Term}
	responses := make(chan *RequestVoteResponse, len(rf.peers))
	var calls sync.WaitGroup
	for peer := range rf.peers {
		if peer != rf.me {
			calls.Add(1)
			go func(peer int) {
				defer calls.Done()
				if response := new(RequestVoteResponse); rf.peers[peer].Call("Raft.RequestVote", request, response) {
					responses <- response
				}
			}(peer)
		}
	}
	go func() {
		calls.Wait()
		close(responses)
	}()
	go rf.countVotes(request.Term, responses)
}

func (rf *Raft) countVotes(term int, responses chan *RequestVoteResponse) {
	votes := 1
	for response := range responses {
		rf.mu.Lock()
		rf.observeTerm(response.Term)
		if response.VoteGranted {
			votes++
		}
		if rf.state == StateCandidate && rf.currentTerm == term && 2*votes > len(rf.peers) {
			rf.state = StateLeader
			for peer := range rf.peers {
				rf.nextIndex[peer], rf.matchIndex[peer] = rf.last().Index+1, 0
			}
			rf.sendHeartbeats()
		}
		rf.mu.Unlock()
	}
}

func (rf *Raft) RequestVote(request *RequestVoteRequest, response *RequestVoteResponse) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	rf.observeTerm(request.Term)
	last := rf.last()
	isUpToDate := request.LastLogTerm > last.Term || (request.LastLogTerm == last.Term && request.LastLogIndex >= last.Index)
	isFree := rf.votedFor == -1 || rf.votedFor == request.CandidateId
	response.Term = rf.currentTerm
	if request.Term == rf.currentTerm && isFree && isUpToDate {
		rf.votedFor, response.VoteGranted = request.CandidateId, true
		rf.persist()
		rf.electionTimer.Reset(rf.electionTimeout())
	}
}

type AppendEntriesRequest struct {
	Term, LeaderId, PrevLogIndex, PrevLogTerm, LeaderCommit int
	Entries                                                 []LogEntry
}

type AppendEntriesResponse struct {
	Term, ConflictIndex int
	Success             bool
}

type InstallSnapshotRequest struct {
	Term, LeaderId, LastIncludedIndex, LastIncludedTerm int
	Data                                                []byte
}

type InstallSnapshotResponse struct{ Term int }

func (rf *Raft) replicator(peer int) {
	for _, isOpen := <-rf.hasEntries[peer]; isOpen && !rf.killed(); _, isOpen = <-rf.hasEntries[peer] {
		rf.replicateOnce(peer)
	}
}

func (rf *Raft) replicateOnce(peer int) {
	rf.mu.RLock()
	if rf.state != StateLeader {
		rf.mu.RUnlock()
		return
	}
	term, prev, first := rf.currentTerm, rf.nextIndex[peer]-1, rf.first()
	if prev < first.Index {
		request := &InstallSnapshotRequest{term, rf.me, first.Index, first.Term, rf.persister.ReadSnapshot()}
		rf.mu.RUnlock()
		if response := new(InstallSnapshotResponse); rf.peers[peer].Call("Raft.InstallSnapshot", request, response) {
			rf.mu.Lock()
			defer rf.mu.Unlock()
			// The service may turn the snapshot down, so the reply acknowledges nothing.
			if rf.observeTerm(response.Term); rf.currentTerm == term && rf.nextIndex[peer] <= first.Index {
				rf.nextIndex[peer] = first.Index + 1
			}
		}
		return
	}
	entries := append([]LogEntry(nil), rf.logs[prev+1-first.Index:]...)
	request := &AppendEntriesRequest{term, rf.me, prev, rf.at(prev).Term, rf.commitIndex, entries}
	rf.mu.RUnlock()
	if response := new(AppendEntriesResponse); rf.peers[peer].Call("Raft.AppendEntries", request, response) {
		rf.handleResponse(peer, request, response)
	}
}

func (rf *Raft) handleResponse(peer int, request *AppendEntriesRequest, response *AppendEntriesResponse) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if rf.observeTerm(response.Term); rf.state != StateLeader || rf.currentTerm != request.Term {
		return
	}
	if !response.Success {
		if rf.nextIndex[peer] == request.PrevLogIndex+1 && response.ConflictIndex <= rf.last().Index+1 {
			rf.nextIndex[peer] = response.ConflictIndex
		}
		return
	}
	if match := request.PrevLogIndex + len(request.Entries); match >= rf.matchIndex[peer] {
		rf.matchIndex[peer], rf.nextIndex[peer] = match, match+1
	}
	for index := rf.last().Index; index > rf.commitIndex && rf.at(index).Term == rf.currentTerm; index-- {
		copies := 1
		for other, match := range rf.matchIndex {
			if other != rf.me && match >= index {
				copies++
			}
		}
		if 2*copies > len(rf.peers) {
			rf.commitIndex = index
			signal(rf.hasCommits)
		}
	}
}

func (rf *Raft) follow(term int) bool {
	if rf.observeTerm(term); term < rf.currentTerm {
		return false
	}
	rf.state = StateFollower
	rf.electionTimer.Reset(rf.electionTimeout())
	return true
}

func (rf *Raft) AppendEntries(request *AppendEntriesRequest, response *AppendEntriesResponse) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	isCurrent := rf.follow(request.Term)
	response.Term, response.ConflictIndex = rf.currentTerm, rf.commitIndex+1
	if !isCurrent || !rf.has(request.PrevLogIndex, request.PrevLogTerm) {
		return
	}
	for offset, entry := range request.Entries {
		if !rf.has(entry.Index, entry.Term) {
			rf.logs = append(rf.logs[:entry.Index-rf.first().Index], request.Entries[offset:]...)
			rf.persist()
			break
		}
	}
	commit := request.PrevLogIndex + len(request.Entries)
	if request.LeaderCommit < commit {
		commit = request.LeaderCommit
	}
	if commit > rf.commitIndex {
		rf.commitIndex = commit
		signal(rf.hasCommits)
	}
	response.Success = true
}

func (rf *Raft) InstallSnapshot(request *InstallSnapshotRequest, response *InstallSnapshotResponse) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	isCurrent := rf.follow(request.Term)
	if response.Term = rf.currentTerm; isCurrent && request.LastIncludedIndex > rf.commitIndex {
		go func() {
			rf.applyCh <- ApplyMsg{SnapshotValid: true, Snapshot: request.Data,
				SnapshotTerm: request.LastIncludedTerm, SnapshotIndex: request.LastIncludedIndex}
		}()
	}
}

func (rf *Raft) applier() {
	for !rf.killed() {
		<-rf.hasCommits
		rf.mu.RLock()
		base, commit := rf.first().Index, rf.commitIndex
		batch := append([]LogEntry(nil), rf.logs[rf.lastApplied+1-base:commit+1-base]...)
		rf.mu.RUnlock()
		for _, entry := range batch {
			rf.applyCh <- ApplyMsg{CommandValid: true, Command: entry.Command, CommandIndex: entry.Index}
		}
		rf.mu.Lock()
		if commit > rf.lastApplied {
			rf.lastApplied = commit
		}
		rf.mu.Unlock()
	}
}
