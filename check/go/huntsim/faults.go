//go:build go1.25

package huntsim

// The plan of a seed: a list of steps, any of which can be left out to shrink a failing run.

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

const (
	nodesMax = 5

	// A lab that goes back one entry for each heartbeat must still be able to recover in time.
	streamedCommandsMax = 120

	// The checker remarks on a follower that has not timed out after 5 s.
	silenceMax = 6 * time.Second
)

// faults are the conditions that are in force.
type faults struct {
	isCut [nodesMax][nodesMax]bool

	lossPercent, repeatPercent           int
	lateRequestPercent, lateReplyPercent int
	slowFailurePercent                   int
	jitter                               time.Duration

	stall            time.Duration
	readerDelay      time.Duration
	snapshotInterval int

	// What happens to the next node that does something, by what it does.
	traps map[string]func(*node)
	// Whether the last phase has begun, in which nothing goes wrong.
	isOver bool
}

func (f *faults) trip(event string, n *node) {
	if spring := f.traps[event]; spring != nil && n.isUp {
		delete(f.traps, event)
		spring(n)
	}
}

// A step draws all its choices from a generator of its own, so it does not depend on the others.
type step struct {
	number int
	random *rand.Rand
}

func (s step) say(format string, values ...any) {
	fmt.Fprintf(output, "hunt step %d: %7s  %s\n", s.number, elapsed(), fmt.Sprintf(format, values...))
}

func oneOf[T any](random *rand.Rand, choices ...T) T {
	return choices[random.IntN(len(choices))]
}

// An action is a kind of step. Each seed leaves out some kinds and stresses others (swarm testing).
type action struct {
	weight   int
	isUsable bool
	run      func(step)
}

// plan returns what the steps of a seed do. The first ones set the conditions.
func plan(random *rand.Rand) []func(step) {
	lab := &world.layout
	if world.settings.Seed == 0 {
		if !lab.HasLog {
			return nil
		}
		return slices.Repeat([]func(step){step.proposeCalmly}, 5)
	}
	steps := []func(step){step.changeNetwork, step.delayReplies}
	for _, condition := range []action{
		{60, lab.HasSnapshots, step.takeSnapshots},
		{40, lab.HasLog, step.slowReaders},
		{50, true, step.loadMachine},
		{35, lab.HasLog, step.streamCommands},
	} {
		if random.IntN(100) < condition.weight && condition.isUsable {
			steps = append(steps, condition.run)
		}
	}
	var bag []func(step)
	for position, kind := range []action{
		{10, lab.HasLog, step.propose},
		{4, true, step.heal},
		{4, true, step.isolateLeader},
		{2, true, step.isolateAny},
		{2, true, step.partition},
		{1, true, step.cutOneWay},
		{2, true, step.trapLeader},
		{1, true, step.changeNetwork},
		{2, lab.HasPersistence, step.crash},
		{2, lab.HasPersistence, step.reboot},
		{2, lab.HasPersistence, step.trapCrash},
		{1, lab.Term != nil, step.repeatRefusedRequest},
	} {
		stress := oneOf(random, 0, 1, 1, 2)
		if position < 2 {
			stress = max(stress, 1)
		}
		if kind.isUsable {
			bag = append(bag, slices.Repeat([]func(step){kind.run}, kind.weight*stress)...)
		}
	}
	for range 20 + random.IntN(40) {
		action := oneOf(random, bag...)
		steps = append(steps, func(s step) {
			pause := oneOf(s.random, 0, 10, 50, 200, 500, 900) * int(time.Millisecond)
			pause = pause/2 + s.random.IntN(pause+1)
			action(s)
			Sleep(time.Duration(pause))
		})
	}
	if random.IntN(2) == 0 {
		steps = append(steps, step.leaveMajority)
	}
	return steps
}

func (s step) changeNetwork() {
	f := &world.faults
	f.lossPercent = oneOf(s.random, 0, 0, 5, 15, 30)
	f.repeatPercent = oneOf(s.random, 0, 0, 10)
	f.lateRequestPercent = oneOf(s.random, 0, 5, 20)
	f.slowFailurePercent = oneOf(s.random, 0, 30)
	f.jitter = oneOf[time.Duration](s.random, 0, 10, 40) * time.Millisecond
	s.say("The network loses %d%% of messages, repeats %d%% of requests, and delays %d%% of them for long.",
		f.lossPercent, f.repeatPercent, f.lateRequestPercent)
}

func (s step) delayReplies() {
	if world.faults.lateReplyPercent = oneOf(s.random, 0, 10, 25, 50); world.faults.lateReplyPercent > 0 {
		s.say("%d%% of replies are late.", world.faults.lateReplyPercent)
	}
}

func (s step) takeSnapshots() {
	world.faults.snapshotInterval = oneOf(s.random, 2, 3, 5, 10)
	s.say("Each service takes a snapshot every %d entries.", world.faults.snapshotInterval)
}

func (s step) slowReaders() {
	world.faults.readerDelay = oneOf[time.Duration](s.random, 5, 30, 100) * time.Millisecond
	s.say("Each service waits up to %v before it reads applyCh.", world.faults.readerDelay)
}

func (s step) loadMachine() {
	world.faults.stall = oneOf[time.Duration](s.random, 5, 30, 120) * time.Millisecond
	s.say("The machine is busy, so some goroutines are delayed by up to %v.", world.faults.stall)
}

// streamCommands keeps entries coming, so that something overlaps whatever else happens.
func (s step) streamCommands() {
	interval := oneOf[time.Duration](s.random, 40, 100) * time.Millisecond
	s.say("Each leader gets a command about every %v.", interval)
	spawn(nil, func() {
		for ; world.commands < streamedCommandsMax && !world.faults.isOver; Sleep(upTo(2 * interval)) {
			for _, n := range world.nodes {
				if n.isLeading() {
					n.propose(nil)
				}
			}
		}
	})
}

func (n *node) isLeading() bool {
	return n.isServing() && n.view.role == "leader"
}

func (s step) anyNode() *node {
	return oneOf(s.random, world.nodes...)
}

// leaderOrAny returns the leader of the highest term, if there is one.
func (s step) leaderOrAny() *node {
	chosen, term := s.anyNode(), -1
	for _, n := range world.nodes {
		if n.isUp && n.view.role == "leader" && n.view.term > term {
			chosen, term = n, n.view.term
		}
	}
	return chosen
}

func (n *node) title() string {
	if n.view.role == "leader" {
		return fmt.Sprintf("Node %d, the leader of term %d,", n.id, n.view.term)
	}
	return fmt.Sprintf("Node %d", n.id)
}

// propose gives commands to every node that believes it leads, after waiting a while for one.
func (s step) propose() {
	count, gap := oneOf(s.random, 1, 1, 2, 3, 8), oneOf[time.Duration](s.random, 0, 2, 20)*time.Millisecond
	within(600*time.Millisecond, func() bool { return slices.ContainsFunc(world.nodes, (*node).isLeading) })
	for _, n := range slices.Clone(world.nodes) {
		if n.isLeading() {
			s.say("%s gets %s.", n.title(), plural(count, "command"))
			for range count {
				n.propose(nil)
				Sleep(gap)
			}
		}
	}
}

func (s step) proposeCalmly() {
	leader, _ := awaitLeader()
	s.say("%s gets 1 command.", leader.title())
	leader.propose(nil)
}

func plural(count int, noun string) string {
	if count == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", count, noun)
}

func (s step) heal() {
	if world.faults.isCut != [nodesMax][nodesMax]bool{} || slices.ContainsFunc(world.nodes, func(n *node) bool { return !n.isUp }) {
		s.say("All links work again, and all nodes are up.")
	}
	world.faults.isCut = [nodesMax][nodesMax]bool{}
	startAll()
}

// separate lets the nodes of a group reach only each other, and all others too.
func separate(group ...int) {
	for from := range world.nodes {
		for to := range world.nodes {
			world.faults.isCut[from][to] = slices.Contains(group, from) != slices.Contains(group, to)
		}
	}
}

func (s step) isolate(n *node) {
	s.say("%s is cut off from the others, which reach each other.", n.title())
	separate(n.id)
}

func (s step) isolateLeader() { s.isolate(s.leaderOrAny()) }
func (s step) isolateAny()    { s.isolate(s.anyNode()) }

func (s step) partition() {
	group := s.random.Perm(len(world.nodes))[:2]
	if leader := s.leaderOrAny().id; s.random.IntN(2) == 0 && !slices.Contains(group, leader) {
		group[0] = leader
	}
	s.say("Nodes %d and %d reach only each other.", min(group[0], group[1]), max(group[0], group[1]))
	separate(group...)
}

func (s step) cutOneWay() {
	n, isDeaf := s.leaderOrAny(), s.random.IntN(2) == 0
	for peer := range world.nodes {
		world.faults.isCut[peer][n.id], world.faults.isCut[n.id][peer] = isDeaf && peer != n.id, !isDeaf && peer != n.id
	}
	s.say("%s %s", n.title(), map[bool]string{true: "can send, but receives nothing.", false: "can receive, but all it sends is lost."}[isDeaf])
}

// trapLeader cuts off the next leader when it has had little or no time to replicate (Figure 8).
func (s step) trapLeader() {
	world.faults.traps["is elected"] = func(n *node) {
		if world.layout.HasLog && s.random.IntN(3) > 0 {
			s.say("%s gets 1 command.", n.title())
			n.propose(nil)
		}
		if Sleep(oneOf[time.Duration](s.random, 0, 1, 5, 30) * time.Millisecond); !world.faults.isOver {
			s.isolate(n)
		}
	}
}

// leaveMajority expects progress from a bare majority, where no third node can break a tie.
func (s step) leaveMajority() {
	leader := s.leaderOrAny().id
	others := where(s.random.Perm(len(world.nodes)), func(id int) bool { return id != leader })
	minority := append([]int{leader}, others...)[:len(world.nodes)/2]
	endFaults()
	separate(minority...)
	if len(minority) == 1 {
		s.say("Node %d is cut off. The others are up, and nothing goes wrong between them.", leader)
	} else {
		s.say("Nodes %d and %d are cut off. The others are up, and nothing goes wrong between them.", leader, minority[1])
	}
	startAll()
	expectProgress()
}

// repeatRefusedRequest shows whether a refused vote resets the election timer, however a lab keeps
// that. A node that hears nothing else must start an election.
func (s step) repeatRefusedRequest() {
	n := s.anyNode()
	if !n.isServing() || n.refusal == nil || n.view.role != "follower" {
		return
	}
	s.isolate(n)
	s.say("Node %d gets a RequestVote that it has refused again and again, until it starts an election.", n.id)
	term, deadline := n.view.term, time.Now().Add(silenceMax)
	for n.isUp && n.view.term == term && time.Now().Before(deadline) {
		spawn(nil, func() {
			if n.isUp {
				n.refusal()
			}
		})
		Sleep(80 * time.Millisecond)
	}
}

func (s step) crash() {
	if n := oneOf(s.random, s.anyNode, s.leaderOrAny)(); n.isUp {
		s.say("%s crashes.", n.title())
		n.crash()
	}
}

func (s step) reboot() {
	nodes := oneOf(s.random, []*node{s.anyNode()}, []*node{s.leaderOrAny()}, slices.Clone(world.nodes))
	if len(nodes) == 1 {
		s.say("%s restarts.", nodes[0].title())
	} else {
		s.say("All nodes restart.")
	}
	for _, n := range nodes {
		n.crash()
		start(n.id)
	}
}

// trapCrash restarts the next node that has just made a promise, or is half way through a change.
func (s step) trapCrash() {
	event := oneOf(s.random, "saves", "answers RequestVote", "answers AppendEntries")
	world.faults.traps[event] = func(n *node) {
		s.say("%s crashes right after it %s, and restarts.", n.title(), strings.Replace(event, "answers", "accepts", 1))
		n.crash()
		spawn(nil, func() {
			// The reply must arrive first, or nobody would rely on it.
			if Sleep(50 * time.Millisecond); world.nodes[n.id] == n {
				start(n.id)
			}
		})
	}
}
