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
	node *node // nil for the simulator's own tasks, and for those that all nodes share
	turn chan struct{}

	work         int
	isBusy       bool
	hasEnded     bool
	hasChosen    bool // a case of the select that it is entering
	waitsForLock bool
	// Whether it has stopped in the middle of a step: at a lock, at a send, or for the simulator.
	isPassing bool
	// Whether the scheduler acts on its behalf.
	isParked bool
	// Whether it has been refused a turn, because its node has crashed.
	isDropped bool
	locks     int
	receipt   *receipt
	// The Once whose function it runs.
	once *Once

	// Where the lab has started it, or nil for the simulator's.
	origin *site
	// Where it has last released a lock, and has sent on a channel in this turn.
	unlockedAt, sentAt *site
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
		if last := s.current; last != nil && last.node != nil {
			last.endTurn()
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
		if next.isDropped = next.node != nil && !next.node.isUp; !next.isDropped {
			s.steps.Add(1)
			s.current = next
			next.turn <- struct{}{}
		}
	}
}

// endTurn writes what the task has done, now that it waits or has ended.
func (t *Task) endTurn() {
	t.isParked = true
	if !t.waitsForLock {
		// The task has handled its message, passed it on, or dropped it.
		t.writeReceipt()
	}
	if !t.isPassing {
		t.receipt = nil
	}
	t.node.observe(t)
	for _, it := range t.node.answers {
		it.noticeWaker(t)
	}
	t.isParked, t.sentAt = false, nil
}

func newTask(node *node) *Task {
	scheduler.lastID++
	return &Task{id: scheduler.lastID, node: node, turn: make(chan struct{}, 1)}
}

// newChild returns the task for a goroutine that the lab starts here.
func (t *Task) newChild() *Task {
	t.charge(lockWork)
	child := newTask(t.node)
	child.origin = &site{calls: callers()}
	if t.once != nil {
		t.once.started = append(t.once.started, child)
	}
	return child
}

// leaveNode makes the task one that all nodes share, so that it outlives the crash of each.
func (t *Task) leaveNode() {
	if t.node == nil {
		return
	}
	t.node.holds = slices.DeleteFunc(t.node.holds, func(it hold) bool { return it.task == t })
	if t.node = nil; t.isDropped {
		t.makeReady()
	}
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
	if t == nil {
		return
	}
	if t != scheduler.current {
		t.work, t.isBusy = 0, false
		t.yield()
		// Otherwise two timers that are reset from one another could fire at the same instant, in
		// which case Go orders them at random.
		t.sleep(0)
	}
	t.isPassing = false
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

// Loop begins each iteration of a loop. One that may be an event loop begins a new step.
func (t *Task) Loop(mayTakeEvents bool) {
	if t == nil {
		return
	}
	t.Resume()
	if mayTakeEvents && t.locks == 0 && t.node != nil && t.node.draft.writer == t {
		t.node.observe(t)
	}
	t.charge(1)
}

// IsChannel tells what a loop ranges over.
func IsChannel[T any](T) bool {
	return reflect.TypeFor[T]().Kind() == reflect.Chan
}

func (t *Task) charge(work int) {
	if t.work += work; t.work >= workMax {
		t.work, t.isBusy = 0, true
		t.isPassing = true
		t.delay(busyTime)
		t.isPassing = false
	}
}

// Dawdle sometimes lets other goroutines go first, or delays this one as a busy machine would. It
// precedes the start of a goroutine and a send on a channel.
func (t *Task) Dawdle() {
	if t != nil && t.node != nil {
		// Under a lock, delays would add up until the whole node seemed too slow.
		t.dawdle(t.locks == 0)
	}
}

func (t *Task) dawdle(mayDelay bool) {
	t.isPassing = true
	switch random := scheduler.random; {
	case world.faults.stall > 0 && mayDelay && random.IntN(5) == 0:
		t.delay(time.Duration(random.Int64N(int64(world.faults.stall))))
	case random.IntN(3) == 0:
		t.yield()
	}
	t.isPassing = false
}

// run is the body of the task's goroutine.
func (t *Task) run(body func()) {
	defer t.end()
	t.begin()
	body()
}

// begin waits for the task's first turn.
func (t *Task) begin() {
	pprof.SetGoroutineLabels(pprof.WithLabels(context.Background(), pprof.Labels("task", strconv.Itoa(t.id))))
	t.yield()
	if scheduler.alive++; scheduler.alive > tasksMax {
		advise("Let each goroutine end when its term is over, and pause in the loop that starts them.")
		fail("%s has started too many goroutines: more than %d are alive%s", t.subject(), tasksMax,
			commonestPlace())
	}
}

// end must be deferred.
func (t *Task) end() {
	if cause := recover(); cause != nil {
		advise("The last lines of the trace show the state and the message that have led there.")
		failAt(callers(), "%s panics: %v", t.subject(), cause)
	}
	scheduler.alive--
	t.hasEnded = true
}

func (t *Task) subject() string {
	switch {
	case t != nil && t.node != nil:
		return fmt.Sprintf("Node %d", t.node.id)
	case t != nil && t.origin == nil:
		return "The simulator"
	}
	return "The lab"
}

func spawn(node *node, body func()) *Task {
	task := newTask(node)
	go task.run(body)
	return task
}

// Go stands for a `go` statement. `statement` defers the call, and then calls `begin`. Until then,
// the new goroutine evaluates the arguments on behalf of the one that starts it.
func Go(statement func(begin func())) {
	if isInitializing() {
		Postpone(func() { Go(statement) })
		return
	}
	// The simulator has called one of the lab's functions only to read a value.
	if Current() == nil {
		return
	}
	hasArguments := make(chan struct{})
	go Current().newChild().runStatement(statement, hasArguments)
	<-hasArguments
}

func (t *Task) runStatement(statement func(begin func()), hasArguments chan struct{}) {
	defer t.end()
	statement(func() {
		close(hasArguments)
		t.begin()
		t.Dawdle()
	})
}

// To wraps the channel of a send. In a select, it gives way to a case that Poll has chosen.
func To[C any](channel C, isInSelect bool) C {
	task := Current()
	if task != nil && task.hasChosen && isInSelect {
		var never C
		return never
	}
	if task != nil && task.node != nil {
		here := task.site()
		if task.isPassing = true; !isInSelect {
			task.sentAt = here
		}
		if service := &task.node.service; reflect.ValueOf(channel).UnsafePointer() == service.applyCh.UnsafePointer() {
			service.expect(here, isInSelect)
		}
	}
	return channel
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
