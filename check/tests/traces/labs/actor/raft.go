// Package raft is a lab in the layout of 2026 without any lock. One event loop owns the state, each
// role is an object, replies wait in a queue, and they have status codes in place of flags.
package raft

import (
	"bytes"
	"math/rand"
	"slices"
	"time"

	"6.5840/labgob"
	"6.5840/labrpc"
	"6.5840/raftapi"
	tester "6.5840/tester1"
)

type Status string

const (
	Done     Status = "done"
	Outdated Status = "outdated"
	Denied   Status = "denied"
)

type Entry struct {
	Term    uint64
	Command any
}

type Image struct {
	Index, Term uint64
	Data        []byte
}

// Durable has all that is saved. The entries follow the image, which is nil at first.
type Durable struct {
	Term     uint64
	VotedFor int // the node's ID plus 1
	Entries  []Entry
	Image    *Image
}

type role interface{ timeOut(rf *Raft) }

type (
	follower  struct{}
	candidate struct{ voters map[int]bool }
	leader    struct{ peers map[int]*progress }
	progress  struct{ next, match uint64 }
)

type Raft struct {
	peers     []*labrpc.ClientEnd
	persister *tester.Persister
	me        int
	events    chan func()
	timer     *time.Timer

	disk               Durable
	role               role
	committed, applied uint64
}

func Make(peers []*labrpc.ClientEnd, me int, persister *tester.Persister, applyCh chan raftapi.ApplyMsg) raftapi.Raft {
	rf := &Raft{peers: peers, persister: persister, me: me, role: follower{}, events: make(chan func(), 64)}
	if data := persister.ReadRaftState(); len(data) > 0 {
		labgob.NewDecoder(bytes.NewBuffer(data)).Decode(&rf.disk)
	}
	rf.committed, rf.applied = rf.base().Index, rf.base().Index
	rf.timer = time.NewTimer(electionTimeout())
	go rf.loop(applyCh)
	return rf
}

func electionTimeout() time.Duration {
	return time.Duration(400+rand.Intn(400)) * time.Millisecond
}

func (rf *Raft) loop(applyCh chan raftapi.ApplyMsg) {
	for {
		message, reached := rf.nextMessage()
		out := applyCh
		if reached == rf.applied {
			out = nil
		}
		select {
		case event := <-rf.events:
			event()
		case <-rf.timer.C:
			rf.role.timeOut(rf)
		case out <- message:
			rf.applied = reached
		}
	}
}

func (rf *Raft) nextMessage() (raftapi.ApplyMsg, uint64) {
	if image := rf.base(); rf.applied < image.Index {
		return raftapi.ApplyMsg{SnapshotValid: true, Snapshot: image.Data, SnapshotIndex: int(image.Index),
			SnapshotTerm: int(image.Term)}, image.Index
	}
	if rf.applied == rf.committed {
		return raftapi.ApplyMsg{}, rf.applied
	}
	index := rf.applied + 1
	return raftapi.ApplyMsg{CommandValid: true, Command: rf.after(rf.applied)[0].Command, CommandIndex: int(index)}, index
}

func ask[T any](rf *Raft, question func() T) T {
	answer := make(chan T, 1)
	rf.events <- func() { answer <- question() }
	return <-answer
}

func (rf *Raft) save() {
	var buffer bytes.Buffer
	labgob.NewEncoder(&buffer).Encode(rf.disk)
	rf.persister.Save(buffer.Bytes(), rf.base().Data)
}

func (rf *Raft) base() Image {
	if rf.disk.Image == nil {
		return Image{}
	}
	return *rf.disk.Image
}

func (rf *Raft) end() uint64                { return rf.base().Index + uint64(len(rf.disk.Entries)) }
func (rf *Raft) after(index uint64) []Entry { return rf.disk.Entries[index-rf.base().Index:] }

func (rf *Raft) termAt(index uint64) uint64 {
	if index == rf.base().Index {
		return rf.base().Term
	}
	return rf.after(index - 1)[0].Term
}

func (rf *Raft) has(index, term uint64) bool {
	return index >= rf.base().Index && index <= rf.end() && rf.termAt(index) == term
}

type position struct {
	index, term int
	isLeader    bool
}

func (rf *Raft) position() position {
	_, isLeader := rf.role.(*leader)
	return position{int(rf.end()), int(rf.disk.Term), isLeader}
}

func (rf *Raft) GetState() (int, bool) {
	now := ask(rf, rf.position)
	return now.term, now.isLeader
}

func (rf *Raft) Start(command any) (int, int, bool) {
	now := ask(rf, func() position {
		if l, isLeader := rf.role.(*leader); isLeader {
			rf.disk.Entries = append(rf.disk.Entries, Entry{rf.disk.Term, command})
			rf.save()
			l.timeOut(rf)
		}
		return rf.position()
	})
	return now.index, now.term, now.isLeader
}

func (rf *Raft) Snapshot(index int, snapshot []byte) {
	rf.events <- func() {
		if index := uint64(index); index > rf.base().Index {
			rf.compact(Image{index, rf.termAt(index), snapshot})
		}
	}
}

func (rf *Raft) compact(image Image) {
	var kept []Entry
	if rf.has(image.Index, image.Term) {
		kept = slices.Clone(rf.after(image.Index))
	}
	rf.disk.Entries, rf.disk.Image = kept, &image
	rf.save()
}

// meet reports whether a term is the current one, after adopting a later one.
func (rf *Raft) meet(term uint64) bool {
	if term > rf.disk.Term {
		if _, wasLeader := rf.role.(*leader); wasLeader {
			rf.timer.Reset(electionTimeout())
		}
		rf.disk.Term = term
		rf.disk.VotedFor = 0
		rf.role = follower{}
		rf.save()
	}
	return term == rf.disk.Term
}

type Reply struct {
	Term, Stored uint64
	Status       Status
}

// call hands the reply to the loop.
func (rf *Raft) call(peer int, method string, args any, handle func(Reply)) {
	var reply Reply
	if rf.peers[peer].Call("Raft."+method, args, &reply) {
		rf.events <- func() { handle(reply) }
	}
}

type VoteArgs struct {
	Term, LastIndex, LastTerm uint64
	From                      int
}

func (follower) timeOut(rf *Raft)   { rf.campaign() }
func (*candidate) timeOut(rf *Raft) { rf.campaign() }

func (rf *Raft) campaign() {
	c := &candidate{map[int]bool{rf.me: true}}
	rf.disk.Term++
	rf.disk.VotedFor = rf.me + 1
	rf.role = c
	rf.save()
	rf.timer.Reset(electionTimeout())
	args := VoteArgs{rf.disk.Term, rf.end(), rf.termAt(rf.end()), rf.me}
	for peer := range rf.peers {
		if peer != rf.me {
			go rf.call(peer, "RequestVote", &args, func(reply Reply) { c.count(rf, peer, reply) })
		}
	}
}

func (c *candidate) count(rf *Raft, peer int, reply Reply) {
	if rf.meet(reply.Term); rf.role != c || reply.Status != Done {
		return
	}
	if c.voters[peer] = true; 2*len(c.voters) > len(rf.peers) {
		l := &leader{map[int]*progress{}}
		for peer := range rf.peers {
			if peer != rf.me {
				l.peers[peer] = &progress{next: rf.end() + 1}
			}
		}
		rf.role = l
		l.timeOut(rf)
	}
}

func (rf *Raft) RequestVote(args *VoteArgs, reply *Reply) {
	*reply = ask(rf, func() Reply { return rf.vote(args) })
}

func (rf *Raft) vote(args *VoteArgs) Reply {
	if !rf.meet(args.Term) {
		return Reply{Term: rf.disk.Term, Status: Outdated}
	}
	order := slices.Compare([]uint64{args.LastTerm, args.LastIndex}, []uint64{rf.termAt(rf.end()), rf.end()})
	if order < 0 || (rf.disk.VotedFor != 0 && rf.disk.VotedFor != args.From+1) {
		return Reply{Term: rf.disk.Term, Status: Denied}
	}
	rf.disk.VotedFor = args.From + 1
	rf.save()
	rf.timer.Reset(electionTimeout())
	return Reply{Term: rf.disk.Term, Status: Done}
}

type AppendArgs struct {
	Term, PrevIndex, PrevTerm, Committed uint64
	Entries                              []Entry
}

type ImageArgs struct {
	Term  uint64
	Image Image
}

func (l *leader) timeOut(rf *Raft) {
	rf.timer.Reset(100 * time.Millisecond)
	for peer := range rf.peers {
		p := l.peers[peer]
		if p == nil {
			continue
		}
		handle := func(reply Reply) { l.track(rf, p, reply) }
		if prev := p.next - 1; prev < rf.base().Index {
			go rf.call(peer, "InstallSnapshot", &ImageArgs{rf.disk.Term, rf.base()}, handle)
		} else {
			args := &AppendArgs{rf.disk.Term, prev, rf.termAt(prev), rf.committed, slices.Clone(rf.after(prev))}
			go rf.call(peer, "AppendEntries", args, handle)
		}
	}
}

func (l *leader) track(rf *Raft, p *progress, reply Reply) {
	if rf.meet(reply.Term); rf.role != l {
		return
	}
	// A follower that refuses names its commit index, so each reply says how far its log matches.
	p.match = max(p.match, reply.Stored)
	p.next = p.match + 1
	stored := []uint64{rf.end()}
	for _, other := range l.peers {
		stored = append(stored, other.match)
	}
	slices.Sort(stored)
	if index := stored[len(stored)/2]; index > rf.committed && rf.termAt(index) == rf.disk.Term {
		rf.committed = index
	}
}

func (rf *Raft) obey(term uint64) bool {
	if !rf.meet(term) {
		return false
	}
	rf.role = follower{}
	rf.timer.Reset(electionTimeout())
	return true
}

func (rf *Raft) AppendEntries(args *AppendArgs, reply *Reply) {
	*reply = ask(rf, func() Reply { return rf.store(args) })
}

func (rf *Raft) store(args *AppendArgs) Reply {
	if !rf.obey(args.Term) {
		return Reply{Term: rf.disk.Term, Status: Outdated}
	}
	if !rf.has(args.PrevIndex, args.PrevTerm) {
		return Reply{rf.disk.Term, rf.committed, Denied}
	}
	stored := args.PrevIndex
	for _, entry := range args.Entries {
		if stored++; !rf.has(stored, entry.Term) {
			rf.disk.Entries = append(rf.disk.Entries[:stored-1-rf.base().Index], entry)
		}
	}
	if len(args.Entries) > 0 {
		rf.save()
	}
	if rf.termAt(rf.end()) == args.Term {
		stored = rf.end()
	}
	rf.committed = max(rf.committed, min(args.Committed, stored))
	return Reply{rf.disk.Term, stored, Done}
}

func (rf *Raft) InstallSnapshot(args *ImageArgs, reply *Reply) {
	*reply = ask(rf, func() Reply { return rf.install(args) })
}

func (rf *Raft) install(args *ImageArgs) Reply {
	if !rf.obey(args.Term) {
		return Reply{Term: rf.disk.Term, Status: Outdated}
	}
	if args.Image.Index > rf.committed {
		rf.committed = args.Image.Index
		rf.compact(args.Image)
	}
	return Reply{rf.disk.Term, rf.committed, Done}
}
