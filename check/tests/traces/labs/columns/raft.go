// Package raft is a lab in the layout of 2026, which has no Kill. It keeps its log in two parallel
// slices, and counts its entries from 0.
package raft

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"6.5840/labgob"
	"6.5840/labrpc"
	"6.5840/raftapi"
	tester "6.5840/tester1"
)

type status string

const (
	follower  status = "F"
	candidate status = "C"
	leader    status = "L"
)

type Raft struct {
	mu        sync.Mutex
	peers     []*labrpc.ClientEnd
	persister *tester.Persister
	me        int
	applyCh   chan raftapi.ApplyMsg
	heard     chan struct{}
	committed chan struct{}

	status   status
	term     int
	votedFor int
	terms    []int
	commands []any
	// The slices begin after this entry, which is -1 without a snapshot.
	snapIdx, snapTerm int
	snapshot          []byte

	commitIdx, appliedIdx int
	nextIdx, matchIdx     []int
}

type saved struct {
	Term, VotedFor, SnapIdx, SnapTerm int
	Terms                             []int
	Commands                          []any
}

func Make(peers []*labrpc.ClientEnd, me int, persister *tester.Persister, applyCh chan raftapi.ApplyMsg) raftapi.Raft {
	rf := &Raft{persister: persister, me: me, status: follower, votedFor: -1, snapIdx: -1}
	rf.peers = peers
	rf.applyCh = applyCh
	rf.heard, rf.committed = make(chan struct{}, 1), make(chan struct{}, 1)
	if data := persister.ReadRaftState(); len(data) > 0 {
		var s saved
		labgob.NewDecoder(bytes.NewBuffer(data)).Decode(&s)
		rf.term, rf.votedFor, rf.snapIdx, rf.snapTerm = s.Term, s.VotedFor, s.SnapIdx, s.SnapTerm
		rf.terms, rf.commands, rf.snapshot = s.Terms, s.Commands, persister.ReadSnapshot()
	}
	rf.commitIdx, rf.appliedIdx = rf.snapIdx, rf.snapIdx
	go rf.watchLeader()
	go rf.applier()
	return rf
}

func (rf *Raft) persist() {
	var buffer bytes.Buffer
	labgob.NewEncoder(&buffer).Encode(saved{rf.term, rf.votedFor, rf.snapIdx, rf.snapTerm, rf.terms, rf.commands})
	rf.persister.Save(buffer.Bytes(), rf.snapshot)
}

func notify(channel chan struct{}) {
	select {
	case channel <- struct{}{}:
	default:
	}
}

func (rf *Raft) lastIdx() int { return rf.snapIdx + len(rf.terms) }

func (rf *Raft) termAt(idx int) int {
	if idx == rf.snapIdx {
		return rf.snapTerm
	}
	return rf.terms[idx-rf.snapIdx-1]
}

func (rf *Raft) holds(idx, term int) bool {
	return idx >= rf.snapIdx && idx <= rf.lastIdx() && rf.termAt(idx) == term
}

func (rf *Raft) GetState() (int, bool) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	return rf.term, rf.status == leader
}

func (rf *Raft) Start(command any) (int, int, bool) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if rf.status != leader {
		return -1, -1, false
	}
	rf.terms, rf.commands = append(rf.terms, rf.term), append(rf.commands, command)
	rf.persist()
	rf.broadcast()
	return rf.lastIdx() + 1, rf.term, true
}

func (rf *Raft) compact(idx, term int, snapshot []byte) {
	dropped := len(rf.terms)
	if rf.holds(idx, term) {
		dropped = idx - rf.snapIdx
	}
	rf.terms, rf.commands = slices.Clone(rf.terms[dropped:]), slices.Clone(rf.commands[dropped:])
	rf.snapIdx, rf.snapTerm, rf.snapshot = idx, term, snapshot
	rf.persist()
}

func (rf *Raft) Snapshot(index int, snapshot []byte) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if idx := index - 1; idx > rf.snapIdx {
		rf.compact(idx, rf.termAt(idx), snapshot)
	}
}

func (rf *Raft) update(term int) {
	if term > rf.term {
		rf.term, rf.votedFor, rf.status = term, -1, follower
		rf.persist()
	}
}

func (rf *Raft) watchLeader() {
	for {
		select {
		case <-rf.heard:
		case <-time.After(350*time.Millisecond + rand.N(300*time.Millisecond)):
			go rf.runElection()
		}
	}
}

type VoteArgs struct{ Term, Candidate, LastIdx, LastTerm int }

type VoteReply struct {
	Term    int
	Granted bool
}

func (rf *Raft) runElection() {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if rf.status == leader {
		return
	}
	rf.term, rf.votedFor, rf.status = rf.term+1, rf.me, candidate
	rf.persist()
	args, votes := VoteArgs{rf.term, rf.me, rf.lastIdx(), rf.termAt(rf.lastIdx())}, 1
	for peer, end := range rf.peers {
		if peer == rf.me {
			continue
		}
		go func() {
			var reply VoteReply
			isAnswered := end.Call("Raft.RequestVote", &args, &reply)
			rf.mu.Lock()
			defer rf.mu.Unlock()
			if rf.update(reply.Term); !isAnswered || !reply.Granted || rf.term != args.Term {
				return
			}
			if votes++; votes == len(rf.peers)/2+1 && rf.status == candidate {
				rf.status = leader
				rf.nextIdx = slices.Repeat([]int{rf.lastIdx() + 1}, len(rf.peers))
				rf.matchIdx = slices.Repeat([]int{-1}, len(rf.peers))
				go rf.lead(rf.term)
			}
		}()
	}
}

func (rf *Raft) RequestVote(args *VoteArgs, reply *VoteReply) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	rf.update(args.Term)
	reply.Term = rf.term
	order := slices.Compare([]int{args.LastTerm, args.LastIdx}, []int{rf.termAt(rf.lastIdx()), rf.lastIdx()})
	if args.Term == rf.term && order >= 0 && (rf.votedFor == -1 || rf.votedFor == args.Candidate) {
		rf.votedFor, reply.Granted = args.Candidate, true
		rf.persist()
		notify(rf.heard)
	}
}

type AppendArgs struct {
	Term, PrevIdx, PrevTerm, CommitIdx int
	Terms                              []int
	Commands                           []any
}

type AppendReply struct {
	Term, NextIdx int
	Ok            bool
}

type SnapshotArgs struct {
	Term, SnapIdx, SnapTerm int
	Data                    []byte
}

func (rf *Raft) lead(term int) {
	for isLeading := true; isLeading; time.Sleep(100 * time.Millisecond) {
		rf.mu.Lock()
		if isLeading = rf.term == term; isLeading {
			rf.broadcast()
		}
		rf.mu.Unlock()
	}
}

func (rf *Raft) broadcast() {
	for peer := range rf.peers {
		if peer == rf.me {
			continue
		}
		prev := rf.nextIdx[peer] - 1
		if prev < rf.snapIdx {
			go rf.send(peer, "Raft.InstallSnapshot", &SnapshotArgs{rf.term, rf.snapIdx, rf.snapTerm, rf.snapshot}, rf.term, rf.snapIdx)
			continue
		}
		from := prev - rf.snapIdx
		args := &AppendArgs{rf.term, prev, rf.termAt(prev), rf.commitIdx, slices.Clone(rf.terms[from:]), slices.Clone(rf.commands[from:])}
		go rf.send(peer, "Raft.AppendEntries", args, rf.term, rf.lastIdx())
	}
}

func (rf *Raft) send(peer int, method string, args any, term, lastIdx int) {
	var reply AppendReply
	if !rf.peers[peer].Call(method, args, &reply) {
		return
	}
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if rf.update(reply.Term); rf.term != term {
		return
	}
	if !reply.Ok {
		rf.nextIdx[peer] = min(max(reply.NextIdx, rf.matchIdx[peer]+1), rf.lastIdx()+1)
		return
	}
	rf.matchIdx[peer] = max(rf.matchIdx[peer], lastIdx)
	rf.nextIdx[peer] = rf.matchIdx[peer] + 1
	rf.matchIdx[rf.me] = rf.lastIdx()
	idx := slices.Sorted(slices.Values(rf.matchIdx))[len(rf.peers)/2]
	if idx > rf.commitIdx && rf.termAt(idx) == rf.term {
		rf.commitIdx = idx
		notify(rf.committed)
	}
}

func (rf *Raft) accept(term int, reply *AppendReply) bool {
	rf.update(term)
	if reply.Term, reply.NextIdx = rf.term, rf.commitIdx+1; term < rf.term {
		return false
	}
	rf.status = follower
	notify(rf.heard)
	return true
}

func (rf *Raft) AppendEntries(args *AppendArgs, reply *AppendReply) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if reply.Ok = rf.accept(args.Term, reply) && rf.holds(args.PrevIdx, args.PrevTerm); !reply.Ok {
		return
	}
	for offset, term := range args.Terms {
		if idx := args.PrevIdx + 1 + offset; !rf.holds(idx, term) {
			kept := idx - rf.snapIdx - 1
			rf.terms = append(rf.terms[:kept], args.Terms[offset:]...)
			rf.commands = append(rf.commands[:kept], args.Commands[offset:]...)
			rf.persist()
			break
		}
	}
	rf.commitIdx = max(rf.commitIdx, min(args.CommitIdx, args.PrevIdx+len(args.Terms)))
	notify(rf.committed)
}

func (rf *Raft) InstallSnapshot(args *SnapshotArgs, reply *AppendReply) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if reply.Ok = rf.accept(args.Term, reply); reply.Ok && args.SnapIdx > rf.commitIdx {
		rf.compact(args.SnapIdx, args.SnapTerm, args.Data)
		rf.commitIdx = args.SnapIdx
		notify(rf.committed)
	}
}

func (rf *Raft) applier() {
	for range rf.committed {
		for message, isDue := rf.nextMessage(); isDue; message, isDue = rf.nextMessage() {
			rf.applyCh <- message
		}
	}
}

func (rf *Raft) nextMessage() (raftapi.ApplyMsg, bool) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if rf.appliedIdx < rf.snapIdx {
		rf.appliedIdx = rf.snapIdx
		return raftapi.ApplyMsg{SnapshotValid: true, Snapshot: rf.snapshot, SnapshotIndex: rf.snapIdx + 1, SnapshotTerm: rf.snapTerm}, true
	}
	if rf.appliedIdx == rf.commitIdx {
		return raftapi.ApplyMsg{}, false
	}
	rf.appliedIdx++
	command := rf.commands[rf.appliedIdx-rf.snapIdx-1]
	return raftapi.ApplyMsg{CommandValid: true, Command: command, CommandIndex: rf.appliedIdx + 1}, true
}
