// Package tester stands in for the course's persister. Before 2025, this file is beside raft.go.
package tester

import "sync"

type Persister struct {
	mu              sync.Mutex
	state, snapshot []byte
}

func (p *Persister) Save(state, snapshot []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.state, p.snapshot = state, snapshot
}

func (p *Persister) read() (state, snapshot []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state, p.snapshot
}

func (p *Persister) Copy() *Persister {
	state, snapshot := p.read()
	return &Persister{state: state, snapshot: snapshot}
}

func (p *Persister) ReadRaftState() []byte { return p.Copy().state }
func (p *Persister) ReadSnapshot() []byte  { return p.Copy().snapshot }
func (p *Persister) RaftStateSize() int    { return len(p.ReadRaftState()) }
func (p *Persister) SnapshotSize() int     { return len(p.ReadSnapshot()) }

// The persisters of 2021 and 2022 have these two in place of Save.

func (p *Persister) SaveRaftState(state []byte)                  { p.Save(state, p.ReadSnapshot()) }
func (p *Persister) SaveStateAndSnapshot(state, snapshot []byte) { p.Save(state, snapshot) }

// IsTesterRunning is set by the ordinary tests.
var IsTesterRunning bool

// Annotate needs the tester, which since 2026 is another process.
func Annotate(tag, description, details string) {
	if !IsTesterRunning {
		panic("there is no tester to annotate")
	}
}
