package raft

import (
	"math/rand"
	"time"
)

type Ballot struct {
	Term, Candidate, LastLogIndex, LastLogTerm int
	IsTrial                                    bool
}

type Verdict struct {
	Term    int
	Granted bool
}

func (rf *Raft) resetAlarm() {
	rf.alarm.Set(time.Duration(300+rand.Intn(300)) * time.Millisecond)
}

func (rf *Raft) ring() {
	rf.lock()
	defer rf.unlock()
	if rf.phase == leading {
		rf.broadcast()
		rf.alarm.Set(90 * time.Millisecond)
		return
	}
	rf.phase = sounding
	rf.canvass(rf.currentTerm+1, rf.stand)
}

func (rf *Raft) stand() {
	rf.phase, rf.currentTerm, rf.votedFor = standing, rf.currentTerm+1, rf.me
	rf.persist()
	rf.canvass(rf.currentTerm, rf.takeOffice)
}

func (rf *Raft) canvass(term int, win func()) {
	rf.resetAlarm()
	ballot := Ballot{term, rf.me, rf.log.last().Index, rf.log.last().Term, rf.phase == sounding}
	phase, ownTerm, votes := rf.phase, rf.currentTerm, 1
	for id := range rf.peers {
		if id == rf.me {
			continue
		}
		go func() {
			var verdict Verdict
			if !rf.peers[id].end.Call("Raft.RequestVote", &ballot, &verdict) {
				return
			}
			rf.lock()
			defer rf.unlock()
			if rf.adopt(verdict.Term); verdict.Granted && rf.phase == phase && rf.currentTerm == ownTerm {
				if votes++; votes == len(rf.peers)/2+1 {
					win()
				}
			}
		}()
	}
}

func (rf *Raft) adopt(term int) {
	if term > rf.currentTerm {
		rf.phase, rf.currentTerm, rf.votedFor = following, term, -1
		rf.persist()
		rf.resetAlarm()
	}
}

func (rf *Raft) RequestVote(ballot *Ballot, verdict *Verdict) {
	rf.lock()
	defer rf.unlock()
	last := rf.log.last()
	isUpToDate := ballot.LastLogTerm > last.Term || (ballot.LastLogTerm == last.Term && ballot.LastLogIndex >= last.Index)
	if ballot.IsTrial {
		*verdict = Verdict{rf.currentTerm, isUpToDate && ballot.Term > rf.currentTerm && rf.phase != leading}
		return
	}
	rf.adopt(ballot.Term)
	verdict.Term = rf.currentTerm
	if isUpToDate && ballot.Term == rf.currentTerm && (rf.votedFor < 0 || rf.votedFor == ballot.Candidate) {
		rf.votedFor, verdict.Granted = ballot.Candidate, true
		rf.persist()
		rf.resetAlarm()
	}
}
