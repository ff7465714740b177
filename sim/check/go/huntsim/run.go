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
	"path"
	"reflect"
	"runtime"
	"runtime/debug"
	"slices"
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
	Lab   findings
	// The arguments of --name.
	Names map[string][]string

	// The seed chooses the plan. It and the variant choose the timing.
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

	raft   reflect.Type
	layout layout
	rpcs   map[string]*rpc

	nodes       []*node
	links       map[any]link
	faults      faults
	faultsEnded time.Time
	network     *rand.Rand

	calls, commands, applies, elections int
	// The index at which each command has been applied.
	indexes map[int]int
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
func Run(t *testing.T, makeRaft any, constants map[string]any) {
	w := &world
	w.isProbe, w.name = w.settings.Probe, fmt.Sprint("Seed", w.settings.Seed)
	w.make, w.constants = reflect.ValueOf(makeRaft), constants
	w.links, w.indexes, w.rpcs = map[any]link{}, map[int]int{}, map[string]*rpc{}
	w.faults.traps = map[string]func(*node){}
	w.checkMake()
	file, _ := runtime.FuncForPC(w.make.Pointer()).FileLine(w.make.Pointer())
	labDirectory = path.Dir(file)

	planner := rand.New(rand.NewPCG(w.settings.Seed, 0))
	timing := rand.New(rand.NewPCG(w.settings.Seed, 1+w.settings.Variant))
	fork := func() *rand.Rand { return rand.New(rand.NewPCG(timing.Uint64(), timing.Uint64())) }
	scheduler.random, w.network, Random = fork(), fork(), fork()
	oldrand.Seed(timing.Int64())
	cryptorand.Reader = oldrand.New(oldrand.NewSource(timing.Int64()))
	log.SetOutput(labOutput{})
	debug.SetMaxStack(32 << 20)
	debug.SetGCPercent(800)

	synctest.Test(t, func(*testing.T) {
		// Many labs seed their generators from the clock.
		time.Sleep(time.Duration(timing.Int64N(int64(time.Hour))))
		w.began = time.Now()
		w.nodes = make([]*node, oneOf(planner, 3, 3, 5))
		scheduler.hasReady = make(chan struct{}, 1)
		if w.isProbe {
			spawn(nil, probe)
		} else {
			spawn(nil, func() { direct(planner) })
		}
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

// learn looks at the lab's types once Make has returned a node.
func (w *cluster) learn(raft reflect.Type) {
	if w.raft != nil {
		return
	}
	w.raft = raft
	checkNames(raft)
	var questions questionnaire
	w.layout = findLayout(raft, w.settings.Lab.HasLog, &questions)
	// A helper can look like a handler, and a handler that the lab does not use yet may lack fields.
	// So only the clearest of each kind is asked about now, and the others once they are called.
	clearest := map[string]*rpc{}
	for _, method := range handlersOf(raft) {
		handler := newRPC(method)
		w.rpcs[method.Name] = handler
		if known := clearest[handler.kind]; known == nil || len(handler.questions) < len(known.questions) {
			clearest[handler.kind] = handler
		}
	}
	isNeeded := []bool{true, w.settings.Lab.HasLog, w.settings.Lab.HasSnapshots}
	for position, kind := range rpcKinds {
		switch handler := clearest[kind]; {
		case !isNeeded[position]:
		case handler != nil:
			for _, question := range handler.questions {
				questions.ask(question)
			}
		case kind != "InstallSnapshot":
			questions.ask("--name " + kind + "=METHOD  for the handler of this RPC")
		}
	}
	if !w.isProbe {
		questions.refuseIfOpen()
	}
}

// rpcNamed returns a handler, or nil. A node may call before any Make has returned.
func (w *cluster) rpcNamed(name string) *rpc {
	within(time.Second, func() bool { return w.raft != nil })
	return w.rpcs[name]
}

func elapsed() string {
	return fmt.Sprintf("%.2f s", time.Since(world.began).Seconds())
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
	world.faults = faults{isOver: true, snapshotInterval: world.faults.snapshotInterval}
	world.faultsEnded = time.Now()
	fmt.Fprintf(output, "hunt step end: %7s  From here on, all nodes are up and nothing goes wrong.\n", elapsed())
	startAll()
	if settings.Lab.HasLog {
		agree()
	} else {
		Sleep(lateMax)
		awaitLeader()
	}
	elections := world.elections
	if Sleep(2 * time.Second); world.elections-elections >= 3 {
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

// awaitLeader asks the nodes as the course's tester does, and returns the leader of the latest term.
func awaitLeader() (leader *node) {
	for deadline := time.Now().Add(recoveryTimeMax); leader == nil; {
		latest := 0
		for _, n := range world.nodes {
			if n.failIfBlocked(lockTimeMax); n.isServing() && len(n.asking) == 0 {
				n.ask("GetState", func() {
					term, isLeader := n.raft.Interface().(interface{ GetState() (int, bool) }).GetState()
					if isLeader && term >= latest {
						leader, latest = n, term
					}
				})
			}
		}
		if Sleep(50 * time.Millisecond); leader == nil && time.Now().After(deadline) {
			giveUp("GetState names no leader")
		}
	}
	return leader
}

// agree waits until all nodes have applied a new command. It tries again if one is lost.
func agree() {
	var commands []int
	isAgreed := func() bool {
		return slices.ContainsFunc(commands, func(command int) bool {
			index, isApplied := world.indexes[command]
			return isApplied && !slices.ContainsFunc(world.nodes, func(n *node) bool { return n.applied < index })
		})
	}
	for deadline := time.Now().Add(recoveryTimeMax); time.Now().Before(deadline); {
		awaitLeader().propose(func(command, _ int) { commands = append(commands, command) })
		if within(time.Second, isAgreed) {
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
		n.view.hasReceived = true
		n.observe(nil)
	}
	fail("%s within %v after the last fault", what, recoveryTimeMax)
}
