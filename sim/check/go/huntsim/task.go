//go:build go1.25

package huntsim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"reflect"
	"runtime/pprof"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"
)

const (
	// A goroutine that does this much work without waiting is charged busyTime for it, so that the
	// clock moves during a busy loop. An iteration counts 1, and taking a lock lockWork.
	workMax  = 100_000
	lockWork = 500
	busyTime = 10 * time.Millisecond

	tasksMax = 50_000
)

// A Task is a goroutine. Only one runs at a time, and the seed chooses which.
//
// testing/synctest provides the clock, and tells when all goroutines are blocked. It does not order
// the goroutines that are ready, so each one that wakes up waits here for its turn.
type Task struct {
	id   int
	node *node // nil for the simulator's own tasks
	turn chan struct{}

	work           int
	isBusy         bool
	hasEnded       bool
	hasChosen      bool // a case of the select that it is entering
	waitsForLock   bool
	locks          int
	unlockedAt     stack
	pendingReceipt string
}

var scheduler struct {
	current *Task
	random  *rand.Rand
	lastID  int
	alive   int
	steps   atomic.Int64

	mu sync.Mutex
	// The tasks that wait for their turn, in the order of their IDs. While a task runs, others may
	// still be on their way here, so nothing but schedule may look at it.
	ready    []*Task
	hasReady chan struct{}
}

// Current returns the calling goroutine, or nil while packages are being initialized.
func Current() *Task {
	return scheduler.current
}

// schedule gives out turns for ever.
func schedule() {
	s := &scheduler
	for {
		synctest.Wait()
		if last := s.current; last != nil && last.node != nil && !last.waitsForLock {
			// The task has passed its message on, or dropped it. A state right after it would look
			// as if the node had ignored the message.
			last.writeReceipt()
			last.node.view.hasReceived = false
			last.node.observe(nil)
		}
		s.current = nil
		if len(s.ready) == 0 {
			<-s.hasReady
			continue
		}
		position := s.random.IntN(len(s.ready))
		next := s.ready[position]
		s.ready = slices.Delete(s.ready, position, position+1)
		// The goroutines of a node that has crashed never run again.
		if next.node == nil || next.node.isUp {
			s.steps.Add(1)
			s.current = next
			next.turn <- struct{}{}
		}
	}
}

func newTask(node *node) *Task {
	scheduler.lastID++
	return &Task{id: scheduler.lastID, node: node, turn: make(chan struct{}, 1)}
}

func (t *Task) makeReady() {
	s := &scheduler
	s.mu.Lock()
	defer s.mu.Unlock()
	position, _ := slices.BinarySearchFunc(s.ready, t.id, func(it *Task, id int) int { return it.id - id })
	s.ready = slices.Insert(s.ready, position, t)
	select {
	case s.hasReady <- struct{}{}:
	default:
	}
}

// park waits until another task has called makeReady, and then for a turn.
func (t *Task) park() {
	<-t.turn
}

func (t *Task) yield() {
	t.makeReady()
	t.park()
}

// Resume follows an operation that may have blocked. If it has, the task waits for its turn.
func (t *Task) Resume() {
	if t != nil && t != scheduler.current {
		t.work, t.isBusy = 0, false
		t.yield()
		// Otherwise two timers that are reset from one another could fire at the same instant, in
		// which case Go orders them at random.
		t.sleep(0)
	}
}

// sleep takes a little longer than it is asked to, as on a real machine.
func (t *Task) sleep(duration time.Duration) {
	time.Sleep(jittered(duration))
	t.yield()
}

func jittered(duration time.Duration) time.Duration {
	if scheduler.random == nil || duration > 1000*time.Hour {
		return duration
	}
	return max(duration, 0) + 1 + time.Duration(scheduler.random.IntN(50_000))
}

// Loop begins each iteration of a loop.
func (t *Task) Loop() {
	if t != nil {
		t.Resume()
		t.charge(1)
	}
}

func (t *Task) charge(work int) {
	if t.work += work; t.work >= workMax {
		t.work, t.isBusy = 0, true
		t.sleep(busyTime)
	}
}

// Dawdle sometimes lets other goroutines go first, or delays this one as a busy machine would. It
// precedes the start of a goroutine, a lock and a send on a channel.
func (t *Task) Dawdle() {
	switch random := scheduler.random; {
	case t == nil || t.node == nil:
	case world.faults.stall > 0 && t.locks == 0 && random.IntN(5) == 0:
		t.sleep(time.Duration(random.Int64N(int64(world.faults.stall))))
	case random.IntN(3) == 0:
		t.yield()
	}
}

// run is the body of the task's goroutine.
func (t *Task) run(body func()) {
	pprof.SetGoroutineLabels(pprof.WithLabels(context.Background(), pprof.Labels("task", strconv.Itoa(t.id))))
	t.yield()
	defer func() {
		if cause := recover(); cause != nil {
			failAt(callers(), "%s panics: %v", t.subject(), cause)
		}
		scheduler.alive--
		t.hasEnded = true
	}()
	if scheduler.alive++; scheduler.alive > tasksMax {
		fail("%s has started too many goroutines: more than %d are alive%s", t.subject(), tasksMax,
			commonestPlace())
	}
	body()
}

func (t *Task) subject() string {
	if t.node == nil {
		return "The simulator"
	}
	return fmt.Sprintf("Node %d", t.node.id)
}

func spawn(node *node, body func()) *Task {
	task := newTask(node)
	go task.run(body)
	return task
}

// Spawn wraps the function of a `go` statement.
func Spawn[F any](function F) F {
	parent := Current()
	if parent == nil {
		return function
	}
	parent.charge(lockWork)
	task, value := newTask(parent.node), reflect.ValueOf(function)
	call := value.Call
	if value.Type().IsVariadic() {
		call = value.CallSlice
	}
	return reflect.MakeFunc(value.Type(), func(arguments []reflect.Value) (results []reflect.Value) {
		task.run(func() {
			task.Dawdle()
			results = call(arguments)
		})
		return results
	}).Interface().(F)
}

// Receive stands for `<-channel`.
func Receive[T any](channel <-chan T) T {
	value, _ := ReceiveOK(channel)
	return value
}

// ReceiveOK stands for `<-channel` with two results.
func ReceiveOK[T any](channel <-chan T) (T, bool) {
	task := Current()
	value, ok := <-channel
	task.Resume()
	return value, ok
}

// Poll wraps each channel of a select. Go would choose among the ready cases at random, so this
// leaves only the first of them ready.
func Poll[T any](channel <-chan T) <-chan T {
	task := Current()
	if task == nil {
		return channel
	}
	if task.hasChosen {
		return nil
	}
	select {
	case value, ok := <-channel:
		task.hasChosen = true
		chosen := make(chan T, 1)
		if ok {
			chosen <- value
		}
		close(chosen)
		return chosen
	default:
		return channel
	}
}

// Selected begins each case of a select.
func (t *Task) Selected() {
	if t != nil {
		t.hasChosen = false
		t.Resume()
		t.charge(lockWork)
	}
}
