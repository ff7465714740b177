// Package raft is a lab in the layout of 2022 to 2024. It has names of its own, is built as a
// literal, and keeps its log in a nested struct, without a dummy entry.
package raft

import (
	"bytes"
	"math/rand"
	"sync"
	"sync/atomic"
	"time"

	"6.5840/labgob"
	"6.5840/labrpc"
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

type Record struct {
	Epoch   int
	Payload interface{}
}

// A Journal has the records after the first Dropped ones, the last of which was of DroppedEpoch.
type Journal struct {
	Records               []Record
	Dropped, DroppedEpoch int
}

func (j *Journal) end() int { return j.Dropped + len(j.Records) }

// epochAt returns -1 for a record that the journal does not have.
func (j *Journal) epochAt(index int) int {
	if index == j.Dropped {
		return j.DroppedEpoch
	} else if index < j.Dropped || index > j.end() {
		return -1
	}
	return j.Records[index-j.Dropped-1].Epoch
}

func (j *Journal) after(index int) []Record {
	return append([]Record(nil), j.Records[index-j.Dropped:]...)
}

type Raft struct {
	mu        sync.Mutex
	peers     []*labrpc.ClientEnd
	persister *Persister
	me        int
	dead      atomic.Bool
	applyCh   chan ApplyMsg

	job       string
	epoch     int
	ballot    int
	journal   Journal
	durable   int
	delivered int
	sendFrom  []int
	acked     []int
	alarm     *time.Timer
}

func Make(peers []*labrpc.ClientEnd, me int, persister *Persister, applyCh chan ApplyMsg) *Raft {
	rf := &Raft{
		peers:     peers,
		persister: persister,
		me:        me,
		applyCh:   applyCh,
		job:       "Follower",
		ballot:    -1,
	}
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if data := persister.ReadRaftState(); len(data) > 0 {
		var saved Saved
		labgob.NewDecoder(bytes.NewBuffer(data)).Decode(&saved)
		rf.epoch, rf.ballot, rf.journal = saved.Epoch, saved.Ballot, saved.Journal
	}
	rf.durable = rf.journal.Dropped
	rf.alarm = time.AfterFunc(timeout(), rf.stand)
	go rf.beat()
	go rf.deliver()
	return rf
}

type Saved struct {
	Epoch, Ballot int
	Journal       Journal
}

func timeout() time.Duration {
	return time.Duration(250+rand.Intn(250)) * time.Millisecond
}

func (rf *Raft) saveWith(snapshot []byte) {
	var buffer bytes.Buffer
	labgob.NewEncoder(&buffer).Encode(Saved{rf.epoch, rf.ballot, rf.journal})
	rf.persister.Save(buffer.Bytes(), snapshot)
}

func (rf *Raft) save()        { rf.saveWith(rf.persister.ReadSnapshot()) }
func (rf *Raft) Kill()        { rf.dead.Store(true) }
func (rf *Raft) killed() bool { return rf.dead.Load() }

func (rf *Raft) GetState() (int, bool) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	return rf.epoch, rf.job == "Leader"
}

func (rf *Raft) Start(command interface{}) (int, int, bool) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if rf.job != "Leader" {
		return 0, 0, false
	}
	rf.journal.Records = append(rf.journal.Records, Record{rf.epoch, command})
	rf.save()
	return rf.journal.end(), rf.epoch, true
}

func (rf *Raft) Snapshot(index int, snapshot []byte) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if index > rf.journal.Dropped {
		rf.journal = Journal{rf.journal.after(index), index, rf.journal.epochAt(index)}
		rf.saveWith(snapshot)
	}
}

// meet reports whether the epoch of a message is the current one, after adopting a later one.
func (rf *Raft) meet(epoch int) bool {
	if epoch > rf.epoch {
		rf.epoch, rf.ballot, rf.job = epoch, -1, "Follower"
		rf.save()
	}
	return epoch == rf.epoch
}

type Canvass struct{ Epoch, From, TailIndex, TailEpoch int }

type Answer struct {
	Epoch int
	Yes   bool
}

func (rf *Raft) stand() {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if rf.killed() {
		return
	}
	if rf.alarm.Reset(timeout()); rf.job == "Leader" {
		return
	}
	rf.epoch, rf.ballot, rf.job = rf.epoch+1, rf.me, "Candidate"
	rf.save()
	canvass := Canvass{rf.epoch, rf.me, rf.journal.end(), rf.journal.epochAt(rf.journal.end())}
	support := 1
	for peer := range rf.peers {
		if peer != rf.me {
			go rf.ask(peer, canvass, &support)
		}
	}
}

func (rf *Raft) ask(peer int, canvass Canvass, support *int) {
	var answer Answer
	if !rf.peers[peer].Call("Raft.Elect", canvass, &answer) {
		return
	}
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if !rf.meet(answer.Epoch) || canvass.Epoch != rf.epoch || rf.job != "Candidate" || !answer.Yes {
		return
	}
	if *support++; *support > len(rf.peers)/2 {
		rf.job, rf.acked, rf.sendFrom = "Leader", make([]int, len(rf.peers)), nil
		for range rf.peers {
			rf.sendFrom = append(rf.sendFrom, rf.journal.end()+1)
		}
	}
}

func (rf *Raft) Elect(canvass Canvass, answer *Answer) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	isCurrent := rf.meet(canvass.Epoch)
	tail := rf.journal.epochAt(rf.journal.end())
	isBehind := canvass.TailEpoch < tail || (canvass.TailEpoch == tail && canvass.TailIndex < rf.journal.end())
	if answer.Epoch = rf.epoch; isCurrent && !isBehind && (rf.ballot < 0 || rf.ballot == canvass.From) {
		rf.ballot, answer.Yes = canvass.From, true
		rf.save()
		rf.alarm.Reset(timeout())
	}
}

type Batch struct {
	Epoch, AfterIndex, AfterEpoch, LeaderCommitIndex int
	Records                                          []Record
}

type Receipt struct {
	Epoch, Resume int
	Stored        bool
}

type Image struct {
	Epoch, UpTo, UpToEpoch int
	Bytes                  []byte
}

func (rf *Raft) beat() {
	ticker := time.NewTicker(60 * time.Millisecond)
	defer ticker.Stop()
	for range ticker.C {
		if rf.killed() {
			return
		}
		rf.mu.Lock()
		for peer := range rf.peers {
			if j := &rf.journal; peer == rf.me || rf.job != "Leader" {
				continue
			} else if after := rf.sendFrom[peer] - 1; after < j.Dropped {
				image := &Image{rf.epoch, j.Dropped, j.DroppedEpoch, rf.persister.ReadSnapshot()}
				go rf.push(peer, "Raft.Restore", image, rf.epoch, j.Dropped)
			} else {
				batch := &Batch{rf.epoch, after, j.epochAt(after), rf.durable, j.after(after)}
				go rf.push(peer, "Raft.Store", batch, rf.epoch, j.end())
			}
		}
		rf.mu.Unlock()
	}
}

func (rf *Raft) push(peer int, method string, message interface{}, epoch, end int) {
	var receipt Receipt
	if !rf.peers[peer].Call(method, message, &receipt) {
		return
	}
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if !rf.meet(receipt.Epoch) || epoch != rf.epoch {
		return
	}
	if !receipt.Stored {
		if receipt.Resume > rf.acked[peer] && receipt.Resume <= rf.journal.end()+1 {
			rf.sendFrom[peer] = receipt.Resume
		}
		return
	}
	if end > rf.acked[peer] {
		rf.acked[peer], rf.sendFrom[peer] = end, end+1
	}
	for ; end > rf.durable && rf.journal.epochAt(end) == rf.epoch; end-- {
		copies := 1
		for _, acked := range rf.acked {
			if acked >= end {
				copies++
			}
		}
		if copies > len(rf.peers)/2 {
			rf.durable = end
		}
	}
}

func (rf *Raft) obey(epoch int, receipt *Receipt) bool {
	isCurrent := rf.meet(epoch)
	if receipt.Epoch, receipt.Resume = rf.epoch, rf.durable+1; isCurrent {
		rf.job = "Follower"
		rf.alarm.Reset(timeout())
	}
	return isCurrent
}

func (rf *Raft) Store(batch *Batch, receipt *Receipt) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	j := &rf.journal
	if !rf.obey(batch.Epoch, receipt) || j.epochAt(batch.AfterIndex) != batch.AfterEpoch {
		return
	}
	end := batch.AfterIndex
	for _, record := range batch.Records {
		if end++; j.epochAt(end) != record.Epoch {
			j.Records = append(j.Records[:end-j.Dropped-1], record)
		}
	}
	if len(batch.Records) > 0 {
		rf.save()
	}
	if batch.LeaderCommitIndex < end {
		end = batch.LeaderCommitIndex
	}
	if end > rf.durable {
		rf.durable = end
	}
	receipt.Stored = true
}

func (rf *Raft) Restore(image *Image, receipt *Receipt) {
	rf.mu.Lock()
	defer rf.mu.Unlock()
	if receipt.Stored = rf.obey(image.Epoch, receipt); !receipt.Stored || image.UpTo <= rf.durable {
		return
	}
	var kept []Record
	if rf.journal.epochAt(image.UpTo) == image.UpToEpoch {
		kept = rf.journal.after(image.UpTo)
	}
	rf.journal, rf.durable = Journal{kept, image.UpTo, image.UpToEpoch}, image.UpTo
	rf.saveWith(image.Bytes)
}

// deliver also hands the saved snapshot to the service after a restart.
func (rf *Raft) deliver() {
	for !rf.killed() {
		var messages []ApplyMsg
		rf.mu.Lock()
		if j := &rf.journal; rf.delivered < j.Dropped {
			rf.delivered = j.Dropped
			messages = append(messages, ApplyMsg{SnapshotValid: true, Snapshot: rf.persister.ReadSnapshot(),
				SnapshotIndex: j.Dropped, SnapshotTerm: j.DroppedEpoch})
		}
		for rf.delivered < rf.durable {
			command := rf.journal.Records[rf.delivered-rf.journal.Dropped].Payload
			rf.delivered++
			messages = append(messages, ApplyMsg{CommandValid: true, Command: command, CommandIndex: rf.delivered})
		}
		rf.mu.Unlock()
		for _, message := range messages {
			rf.applyCh <- message
		}
		<-time.After(20 * time.Millisecond)
	}
}
