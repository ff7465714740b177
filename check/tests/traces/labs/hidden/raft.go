// Package raft is a lab in the layout of 2022 that shows nothing but the course's interface. Its
// state is local to one goroutine, and all its messages go one way, through a single RPC.
package raft

import (
	"bytes"
	"math/rand"
	"sort"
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

type Entry struct {
	Term    int
	Command interface{}
}

type Message struct {
	Kind                                 string
	From, Term, Index, IndexTerm, Commit int
	Entries                              []Entry
	Snapshot                             []byte
	Yes                                  bool
}

type Raft struct{ inbox chan func(*machine) }

// Saved has a dummy entry at Base.
type Saved struct {
	Term, Vote, Base int
	Log              []Entry
}

type machine struct {
	Saved
	peers     []*labrpc.ClientEnd
	persister *Persister
	me        int
	snapshot  []byte
	outbox    []ApplyMsg

	ticksLeft, commit int
	// Only a candidate has the first, and only a leader the others.
	votes       map[int]bool
	next, match []int
}

func Make(peers []*labrpc.ClientEnd, me int, persister *Persister, applyCh chan ApplyMsg) *Raft {
	m := &machine{peers: peers, persister: persister, me: me, snapshot: persister.ReadSnapshot()}
	if data := persister.ReadRaftState(); len(data) > 0 {
		labgob.NewDecoder(bytes.NewBuffer(data)).Decode(&m.Saved)
	} else {
		m.Saved = Saved{Vote: -1, Log: []Entry{{}}}
	}
	m.commit = m.Base
	m.wait()
	rf := &Raft{make(chan func(*machine))}
	go m.run(rf.inbox, applyCh)
	return rf
}

func (m *machine) run(inbox chan func(*machine), applyCh chan ApplyMsg) {
	ticker := time.NewTicker(25 * time.Millisecond)
	for {
		var out chan ApplyMsg
		var first ApplyMsg
		if len(m.outbox) > 0 {
			out, first = applyCh, m.outbox[0]
		}
		select {
		case act := <-inbox:
			act(m)
		case <-ticker.C:
			m.tick()
		case out <- first:
			m.outbox = m.outbox[1:]
		}
	}
}

func (rf *Raft) do(act func(*machine)) {
	done := make(chan struct{})
	rf.inbox <- func(m *machine) {
		act(m)
		close(done)
	}
	<-done
}

func (rf *Raft) Kill()                                     {}
func (rf *Raft) CondInstallSnapshot(int, int, []byte) bool { return true }

func (rf *Raft) GetState() (term int, isLeader bool) {
	rf.do(func(m *machine) { term, isLeader = m.Term, m.next != nil })
	return term, isLeader
}

func (rf *Raft) Start(command interface{}) (index, term int, isLeader bool) {
	rf.do(func(m *machine) {
		if term, isLeader = m.Term, m.next != nil; isLeader {
			m.Log = append(m.Log, Entry{m.Term, command})
			m.save()
			index = m.last()
		}
	})
	return index, term, isLeader
}

func (rf *Raft) Snapshot(index int, snapshot []byte) {
	rf.do(func(m *machine) {
		if index > m.Base {
			m.Log, m.Base, m.snapshot = append([]Entry(nil), m.Log[index-m.Base:]...), index, snapshot
			m.save()
		}
	})
}

func (rf *Raft) Step(message *Message, _ *bool) {
	rf.do(func(m *machine) { m.step(message) })
}

func (m *machine) last() int            { return m.Base + len(m.Log) - 1 }
func (m *machine) termAt(index int) int { return m.Log[index-m.Base].Term }
func (m *machine) wait()                { m.ticksLeft = 14 + rand.Intn(14) }

func (m *machine) has(index, term int) bool {
	return index >= m.Base && index <= m.last() && m.termAt(index) == term
}

func (m *machine) save() {
	var buffer bytes.Buffer
	labgob.NewEncoder(&buffer).Encode(m.Saved)
	m.persister.SaveStateAndSnapshot(buffer.Bytes(), m.snapshot)
}

func (m *machine) send(to int, message Message) {
	message.From, message.Term = m.me, m.Term
	go m.peers[to].Call("Raft.Step", &message, new(bool))
}

func (m *machine) tick() {
	if m.ticksLeft--; m.ticksLeft > 0 {
		return
	}
	if m.ticksLeft = 3; m.next == nil {
		m.Term, m.Vote, m.votes = m.Term+1, m.me, map[int]bool{m.me: true}
		m.save()
		m.wait()
	}
	for peer := range m.peers {
		switch {
		case peer == m.me:
		case m.next == nil:
			m.send(peer, Message{Kind: "ask", Index: m.last(), IndexTerm: m.termAt(m.last())})
		case m.next[peer] <= m.Base:
			m.send(peer, Message{Kind: "snapshot", Index: m.Base, IndexTerm: m.termAt(m.Base), Snapshot: m.snapshot})
		default:
			prev := m.next[peer] - 1
			entries := append([]Entry(nil), m.Log[prev+1-m.Base:]...)
			m.send(peer, Message{Kind: "append", Index: prev, IndexTerm: m.termAt(prev), Commit: m.commit, Entries: entries})
		}
	}
}

func (m *machine) step(message *Message) {
	if message.Term > m.Term {
		if m.next != nil {
			m.wait()
		}
		m.Term, m.Vote, m.votes, m.next = message.Term, -1, nil, nil
		m.save()
	}
	switch kind := message.Kind; {
	case kind == "outdated":
	case message.Term < m.Term:
		m.send(message.From, Message{Kind: "outdated"})
	case kind == "ask":
		m.vote(message)
	case kind == "vote" && m.votes != nil:
		m.count(message.From)
	case kind == "append" || kind == "snapshot":
		m.votes = nil
		m.wait()
		m.send(message.From, Message{Kind: "stored", Index: m.store(message)})
	case kind == "stored" && m.next != nil:
		m.track(message)
	}
}

func (m *machine) vote(request *Message) {
	own := m.termAt(m.last())
	isUpToDate := request.IndexTerm > own || (request.IndexTerm == own && request.Index >= m.last())
	if isUpToDate && (m.Vote < 0 || m.Vote == request.From) {
		m.Vote = request.From
		m.save()
		m.wait()
		m.send(request.From, Message{Kind: "vote"})
	}
}

func (m *machine) count(voter int) {
	if m.votes[voter] = true; 2*len(m.votes) > len(m.peers) {
		m.votes, m.match, m.ticksLeft = nil, make([]int, len(m.peers)), 0
		for range m.peers {
			m.next = append(m.next, m.last()+1)
		}
	}
}

// store returns how far the log is known to match the leader's.
func (m *machine) store(request *Message) int {
	index := request.Index
	if !m.has(index, request.IndexTerm) {
		if request.Kind == "snapshot" && index > m.commit {
			m.Log, m.Base, m.snapshot, m.commit = []Entry{{Term: request.IndexTerm}}, index, request.Snapshot, index
			m.save()
			m.outbox = append(m.outbox, ApplyMsg{SnapshotValid: true, Snapshot: m.snapshot, SnapshotIndex: index})
		}
		return m.commit
	}
	for _, entry := range request.Entries {
		if index++; !m.has(index, entry.Term) {
			m.Log = append(m.Log[:index-m.Base], entry)
		}
	}
	if len(request.Entries) > 0 {
		m.save()
	}
	for m.commit < index && m.commit < request.Commit {
		m.commitNext()
	}
	return index
}

func (m *machine) commitNext() {
	m.commit++
	m.outbox = append(m.outbox, ApplyMsg{CommandValid: true, Command: m.Log[m.commit-m.Base].Command, CommandIndex: m.commit})
}

func (m *machine) track(reply *Message) {
	if reply.Index > m.match[reply.From] {
		m.match[reply.From] = reply.Index
	}
	m.next[reply.From], m.match[m.me] = m.match[reply.From]+1, m.last()
	stored := append([]int(nil), m.match...)
	sort.Ints(stored)
	for index := stored[len(stored)/2]; m.commit < index && m.termAt(index) == m.Term; {
		m.commitNext()
	}
}
