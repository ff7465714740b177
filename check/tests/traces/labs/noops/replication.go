package raft

import "time"

type AppendArgs struct {
	Term, PrevLogIndex, PrevLogTerm, LeaderCommit int
	Entries                                       []*Entry
}

type SnapshotArgs struct {
	Term int
	Last Entry
	Data []byte
}

type Outcome int

const (
	Matched Outcome = iota
	Stale
	Mismatched
)

type Ack struct {
	Term, Hint int
	Outcome    Outcome
}

func (rf *Raft) takeOffice() {
	rf.phase = leading
	for id := range rf.peers {
		rf.peers[id].nextIndex, rf.peers[id].matchIndex = rf.log.last().Index+1, 0
	}
	rf.log.add(rf.currentTerm, nil)
	rf.persist()
	rf.broadcast()
	rf.alarm.Set(90 * time.Millisecond)
}

func (rf *Raft) broadcast() {
	for id := range rf.peers {
		if id == rf.me {
			continue
		}
		if prev, first := rf.peers[id].nextIndex-1, rf.log.first(); prev < first.Index {
			args := &SnapshotArgs{rf.currentTerm, *first, rf.persister.ReadSnapshot()}
			go rf.send(id, "Raft.InstallSnapshot", args, rf.currentTerm, first.Index)
		} else {
			args := &AppendArgs{rf.currentTerm, prev, rf.log.at(prev).Term, rf.commitIndex, rf.log.after(prev)}
			go rf.send(id, "Raft.AppendEntries", args, rf.currentTerm, rf.log.last().Index)
		}
	}
}

func (rf *Raft) send(id int, method string, args any, term, end int) {
	var ack Ack
	if !rf.peers[id].end.Call(method, args, &ack) {
		return
	}
	rf.lock()
	defer rf.unlock()
	if rf.adopt(ack.Term); rf.currentTerm != term {
		return
	}
	to := &rf.peers[id]
	if ack.Outcome != Matched {
		to.nextIndex = max(ack.Hint, to.matchIndex) + 1
		return
	}
	to.matchIndex = max(to.matchIndex, end)
	to.nextIndex = to.matchIndex + 1
	for index := to.matchIndex; index > rf.commitIndex && rf.log.has(index, term); index-- {
		copies := 1
		for _, other := range rf.peers {
			if other.matchIndex >= index {
				copies++
			}
		}
		if 2*copies > len(rf.peers) {
			rf.commit(index)
		}
	}
}

func (rf *Raft) commit(index int) {
	if index > rf.commitIndex {
		rf.commitIndex = index
		rf.commits.Signal()
	}
}

func (rf *Raft) hear(term int, ack *Ack) bool {
	rf.adopt(term)
	if ack.Term, ack.Hint = rf.currentTerm, rf.commitIndex; term < rf.currentTerm {
		ack.Outcome = Stale
		return false
	}
	rf.phase = following
	rf.resetAlarm()
	return true
}

func (rf *Raft) AppendEntries(args *AppendArgs, ack *Ack) {
	rf.lock()
	defer rf.unlock()
	if !rf.hear(args.Term, ack) {
		return
	}
	if !rf.log.has(args.PrevLogIndex, args.PrevLogTerm) {
		ack.Outcome = Mismatched
		return
	}
	if len(args.Entries) > 0 {
		rf.log.merge(args.Entries)
		rf.persist()
	}
	rf.commit(min(args.LeaderCommit, args.PrevLogIndex+len(args.Entries)))
}

func (rf *Raft) InstallSnapshot(args *SnapshotArgs, ack *Ack) {
	rf.lock()
	defer rf.unlock()
	if rf.hear(args.Term, ack) && args.Last.Index > rf.commitIndex {
		rf.log.compact(args.Last)
		rf.persistWith(args.Data)
		rf.commit(args.Last.Index)
	}
}
