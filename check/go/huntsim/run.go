//go:build go1.25

// Package huntsim runs a lab of MIT's 6.5840 under faults, on a simulated clock, and prints its
// trace. A process makes one run, which the environment variable RAFT_HUNT describes.
//
// The program in ../prepare rewrites the lab to call the exported functions of this package in place
// of Go's locks, timers and `go` statements. Besides the trace, a run prints lines that begin with
// "hunt", which `raft-check hunt` reads.
package huntsim

import (
	cryptorand "crypto/rand"
	"encoding/json"
	"fmt"
	"log"
	oldrand "math/rand"
	"math/rand/v2"
	"os"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const (
	// How long a cluster without faults may take to elect a leader, and to agree on a command. The
	// course allows a third of that, but its logs differ less after a partition.
	recoveryTimeMax = 30 * time.Second

	// A lock that is held this long is never released. No simulated delay comes near it.
	lockTimeMax = 3 * lateMax
)

// settings describe a run.
type settings struct {
	Probe bool
	Lab   layout
	// The arguments of --name and of --allow.
	Names   map[string][]string
	Allowed []string

	// The seed chooses the plan, and 0 is a run without faults. It and the variant choose the
	// timing.
	Seed, Variant uint64
	// The steps of the plan to take, or nil for all.
	Steps []int
	// The time at which to stop early, or 0.
	StopMs int
}

type cluster struct {
	settings  settings
	isProbe   bool
	name      string
	began     time.Time
	make      reflect.Value
	constants map[string]any

	raft     reflect.Type
	layout   layout
	handlers map[string]*handler

	nodes       []*node
	links       map[any]link
	faults      faults
	faultsEnded time.Time
	network     *rand.Rand

	calls, commands, applies, elections int
	// The index of each command for the services and in the logs, and the command that has been
	// applied at each of the former.
	indexes, logIndexes, applied map[int]int
}

var world cluster

// The lab's own initialization, which follows this one, already depends on the seed.
func init() {
	if err := json.Unmarshal([]byte(os.Getenv("RAFT_HUNT")), &world.settings); err != nil {
		log.Fatal("RAFT_HUNT: ", err)
	}
	oldrand.Seed(int64(world.settings.Seed))
}

// Run is the only test of the lab's package. It does not return.
func Run(t *testing.T, makeRaft any, constants map[string]any, directories []string) {
	w := &world
	w.isProbe, w.name = w.settings.Probe, fmt.Sprint("Seed", w.settings.Seed)
	w.make, w.constants = reflect.ValueOf(makeRaft), constants
	w.links, w.indexes, w.logIndexes, w.applied = map[any]link{}, map[int]int{}, map[int]int{}, map[int]int{}
	w.layout = w.settings.Lab
	w.layout.narrow(w.settings.Seed)
	w.faults.traps = map[string]func(*node){}
	w.checkMake()
	labDirectories = directories

	planner := rand.New(rand.NewPCG(w.settings.Seed, 0))
	timing := rand.New(rand.NewPCG(w.settings.Seed, 1+w.settings.Variant))
	fork := func() *rand.Rand { return rand.New(rand.NewPCG(timing.Uint64(), timing.Uint64())) }
	scheduler.random, w.network, Random = fork(), fork(), fork()
	oldrand.Seed(timing.Int64())
	cryptorand.Reader = oldrand.New(oldrand.NewSource(timing.Int64()))
	debug.SetMaxStack(32 << 20)
	debug.SetGCPercent(800)

	synctest.Test(t, func(*testing.T) {
		// Many labs seed their generators from the clock.
		time.Sleep(time.Duration(timing.Int64N(int64(time.Hour))))
		w.began = time.Now()
		w.nodes = make([]*node, oneOf(planner, 3, 3, 5))
		scheduler.hasReady = make(chan struct{}, 1)
		finishInitialization(func() {
			log.SetOutput(labOutput{})
			if w.isProbe {
				w.nodes = make([]*node, 3)
				spawn(nil, probe)
			} else {
				spawn(nil, func() { direct(planner) })
			}
		})
		schedule()
	})
}

func (w *cluster) checkMake() {
	kind := w.make.Type()
	if kind.NumIn() != 4 || kind.NumOut() != 1 || kind.In(0).Kind() != reflect.Slice ||
		kind.In(0).Elem().Kind() != reflect.Pointer || kind.In(1) != reflect.TypeFor[int]() ||
		!kind.In(2).Implements(reflect.TypeFor[disk]()) || kind.In(3).Kind() != reflect.Chan {
		refuse("expected Make(peers, me, persister, applyCh) as the course declares it, not %v", kind)
	}
}

// learn looks at the lab's type once Make has returned a node.
func (w *cluster) learn(raft reflect.Type) {
	if w.raft == nil {
		w.raft, w.handlers = raft, handlersOf(raft)
	}
}

// handlerNamed may return nil. A node may call before any Make has returned.
func (w *cluster) handlerNamed(name string) *handler {
	within(time.Second, func() bool { return w.raft != nil })
	return w.handlers[name]
}

func elapsed() string {
	return timeOf(time.Now())
}

func timeOf(moment time.Time) string {
	return fmt.Sprintf("%.2f s", moment.Sub(world.began).Seconds())
}

// within waits for a condition, and reports whether it has come true.
func within(limit time.Duration, condition func() bool) bool {
	for deadline := time.Now().Add(limit); !condition(); Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

func startAll() {
	for id, n := range world.nodes {
		if n == nil || !n.isUp {
			start(id)
		}
	}
}

func endFaults() {
	world.faults = faults{isOver: true, snapshotInterval: world.faults.snapshotInterval}
	world.faultsEnded = time.Now()
}

// direct carries out the plan, and then expects the cluster to recover.
func direct(planner *rand.Rand) {
	settings := &world.settings
	fmt.Fprintf(output, "=== RUN   %s\n", world.name)
	if settings.StopMs > 0 {
		spawn(nil, func() {
			Sleep(time.Duration(settings.StopMs) * time.Millisecond)
			end(0)
		})
	}
	startAll()
	for number, action := range plan(planner) {
		if settings.Steps == nil || slices.Contains(settings.Steps, number) {
			fmt.Fprintf(output, "hunt begins %d\n", number)
			action(step{number, rand.New(rand.NewPCG(settings.Seed, 1<<32+uint64(number)))})
		}
	}
	endFaults()
	fmt.Fprintf(output, "hunt step end: %7s  From here on, all nodes are up and nothing goes wrong.\n", elapsed())
	startAll()
	expectProgress()
	elections := world.elections
	if Sleep(2 * time.Second); world.elections-elections >= 3 {
		advise("Send heartbeats well within the election timeout, and reset the timer on each one.")
		fail("The cluster does not keep a leader: it elects %d in 2 s without any fault", world.elections-elections)
	}
	// A node may be stuck although the others have made progress.
	for _, n := range world.nodes {
		if isFree := func() bool { return !slices.ContainsFunc(n.holds, n.isHinderedBy) }; !isFree() {
			within(lockTimeMax, isFree)
			n.failIfBlocked(lockTimeMax)
		}
	}
	fmt.Fprintf(output, "--- PASS: %s\n", world.name)
	end(0)
}

// reachable returns the nodes that reach a majority.
func reachable() []*node {
	return where(world.nodes, func(n *node) bool {
		reached := where(world.nodes, func(other *node) bool { return !world.faults.isCut[n.id][other.id] })
		return 2*len(reached) > len(world.nodes)
	})
}

// expectProgress waits until the nodes that reach a majority have a leader, and have applied a new
// command. It tries again if one is lost.
func expectProgress() {
	if !world.layout.HasLog {
		Sleep(lateMax)
		awaitLeader()
		return
	}
	var commands []int
	for deadline := time.Now().Add(recoveryTimeMax); time.Now().Before(deadline); {
		leader, _ := awaitLeader()
		leader.propose(func(command, _ int) { commands = append(commands, command) })
		if within(time.Second, func() bool { return slices.ContainsFunc(commands, isApplied) }) {
			return
		}
	}
	giveUp("No new command is applied by all nodes")
}

func giveUp(what string) {
	for _, n := range world.nodes {
		n.failIfBlocked(lockTimeMax)
	}
	Sleep(lateMax)
	for _, n := range world.nodes {
		n.failIfUnresponsive()
		// The trace then shows that the node is still alive, and how long it has been as it is.
		if n.isUp && n.view.isKnown {
			n.writeState()
		}
	}
	for _, n := range reachable() {
		n.explainTimeout()
	}
	if len(reachable()) < len(world.nodes) {
		what = strings.Replace(what, "all nodes", "the nodes", 1) + " in a majority that is connected"
	}
	fail("%s within %v after the last fault", what, recoveryTimeMax)
}
