package raft

import "testing"

type entry struct {
	Term    int
	Command interface{}
}

type appendArgs struct {
	Term, LeaderId, PrevLogIndex, PrevLogTerm, LeaderCommit int
	Entries                                                 []entry
}

// Node 0 is elected and commits an entry. Node 1 then restarts without it.
func TestLostEntry(t *testing.T) {
	leader, follower := NewTracer(0), NewTracer(1)
	state := func(tracer *Tracer, role string, commit int, log []entry) {
		tracer.State(0, log, Fields{"term": 1, "role": role, "votedFor": 0, "commitIndex": commit})
	}
	call := func(rpc string, args, reply interface{}, log []entry) {
		leader.Send(1, rpc, args)
		follower.Recv(0, rpc, args)
		follower.Send(0, rpc, args, reply)
		state(follower, "follower", 0, log)
		leader.Recv(1, rpc, args, reply)
	}
	log := []entry{{}, {1, "x=\"1\""}}
	state(leader, "candidate", 0, log[:1])
	granted, success := Fields{"Term": 1, "VoteGranted": true}, Fields{"Term": 1, "Success": true}
	call("RequestVote", Fields{"Term": 1, "LastLogIndex": 0}, granted, log[:1])
	state(leader, "leader", 0, log)
	call("AppendEntries", &appendArgs{Term: 1, Entries: log[1:]}, success, log)
	state(leader, "leader", 1, log)
	follower.Event("crash", Fields{})
	restarted := NewTracer(1)
	state(follower, "leader", 0, log)
	state(restarted, "follower", 0, log[:1])
}
