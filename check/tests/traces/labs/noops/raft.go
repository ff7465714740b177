// Package raft is a lab in the layout of 2025, in several files. A leader begins with a no-op, so
// commands are numbered apart from the log. It has pre-votes, wrappers of its lock, a log type with
// pointers to its entries, and a package for its timer.
package raft

import (
	"bytes"
	"sync"

	"6.5840/labgob"
	"6.5840/labrpc"
	"6.5840/raft1/alarm"
	"6.5840/raftapi"
	tester "6.5840/tester1"
)

type phase int8

const (
	leading phase = iota + 1
	following
	sounding
	standing
)

type peer struct {
	end                   *labrpc.ClientEnd
	nextIndex, matchIndex int
}

type Raft struct {
	guard     sync.Mutex
	peers     []peer
	persister *tester.Persister
	me        int
	alarm     alarm.Alarm
	commits   *sync.Cond

	phase                    phase
	currentTerm, votedFor    int
	log                      *Log
	commitIndex, lastApplied int
}

func Make(peers []*labrpc.ClientEnd, me int, persister *tester.Persister, applyCh chan raftapi.ApplyMsg) raftapi.Raft {
	rf := &Raft{persister: persister, me: me, phase: following, votedFor: -1, log: &Log{Entries: []*Entry{{}}}}
	for _, end := range peers {
		rf.peers = append(rf.peers, peer{end: end})
	}
	if data := persister.ReadRaftState(); len(data) > 0 {
		var it saved
		labgob.NewDecoder(bytes.NewBuffer(data)).Decode(&it)
		rf.currentTerm, rf.votedFor, rf.log = it.Term, it.Vote, it.Log
	}
	rf.commitIndex, rf.lastApplied = rf.log.first().Index, rf.log.first().Index
	rf.commits = sync.NewCond(&rf.guard)
	rf.resetAlarm()
	rf.alarm.Run(rf.ring)
	go rf.deliver(applyCh)
	return rf
}

func (rf *Raft) lock()   { rf.guard.Lock() }
func (rf *Raft) unlock() { rf.guard.Unlock() }

type saved struct {
	Term, Vote int
	Log        *Log
}

func (rf *Raft) persistWith(snapshot []byte) {
	var buffer bytes.Buffer
	labgob.NewEncoder(&buffer).Encode(saved{rf.currentTerm, rf.votedFor, rf.log})
	rf.persister.Save(buffer.Bytes(), snapshot)
}

func (rf *Raft) persist() { rf.persistWith(rf.persister.ReadSnapshot()) }

func (rf *Raft) GetState() (int, bool) {
	rf.lock()
	defer rf.unlock()
	return rf.currentTerm, rf.phase == leading
}

func (rf *Raft) Start(command any) (int, int, bool) {
	rf.lock()
	defer rf.unlock()
	if rf.phase != leading {
		return 0, 0, false
	}
	rf.log.add(rf.currentTerm, command)
	rf.persist()
	rf.broadcast()
	return rf.log.last().Number, rf.currentTerm, true
}

func (rf *Raft) Snapshot(number int, snapshot []byte) {
	rf.lock()
	defer rf.unlock()
	for _, entry := range rf.log.Entries[1:] {
		if entry.Number == number && entry.Command != nil {
			rf.log.compact(*entry)
			rf.persistWith(snapshot)
			return
		}
	}
}

func (rf *Raft) deliver(applyCh chan raftapi.ApplyMsg) {
	for {
		if message := rf.awaitMessage(); message.SnapshotValid || message.Command != nil {
			applyCh <- message
		}
	}
}

func (rf *Raft) awaitMessage() raftapi.ApplyMsg {
	rf.lock()
	defer rf.unlock()
	for rf.lastApplied == rf.commitIndex {
		rf.commits.Wait()
	}
	if first := rf.log.first(); rf.lastApplied < first.Index {
		rf.lastApplied = first.Index
		return raftapi.ApplyMsg{SnapshotValid: true, Snapshot: rf.persister.ReadSnapshot(), SnapshotIndex: first.Number,
			SnapshotTerm: first.Term}
	}
	rf.lastApplied++
	entry := rf.log.at(rf.lastApplied)
	return raftapi.ApplyMsg{CommandValid: true, Command: entry.Command, CommandIndex: entry.Number}
}
