//go:build go1.25

package huntsim

import (
	"slices"
	"sync"
	"time"
)

// A queue holds the tasks that wait for something.
type queue []*Task

func (q *queue) wait() {
	task := Current()
	*q = append(*q, task)
	task.park()
}

func (q *queue) wakeAll() {
	for _, task := range *q {
		task.makeReady()
	}
	*q = (*q)[:0]
}

// A hold is a lock that a task has taken.
type hold struct {
	lock     *RWMutex
	task     *Task
	isShared bool
	since    time.Time
	lockedAt *site
}

// RWMutex stands for sync.RWMutex. A goroutine that waits for a real lock would stop the clock.
type RWMutex struct {
	isLocked bool
	readers  int
	// As in Go, a writer that waits keeps new readers out.
	writersWaiting int
	waiting        queue
}

// Mutex stands for sync.Mutex.
type Mutex struct {
	lock RWMutex
}

func (m *Mutex) Lock()         { m.lock.acquire(false) }
func (m *Mutex) TryLock() bool { return m.lock.try(false) }
func (m *Mutex) Unlock()       { m.lock.release(false) }

func (m *RWMutex) Lock()                { m.acquire(false) }
func (m *RWMutex) TryLock() bool        { return m.try(false) }
func (m *RWMutex) Unlock()              { m.release(false) }
func (m *RWMutex) RLock()               { m.acquire(true) }
func (m *RWMutex) TryRLock() bool       { return m.try(true) }
func (m *RWMutex) RUnlock()             { m.release(true) }
func (m *RWMutex) RLocker() sync.Locker { return (*readLocker)(m) }

type readLocker RWMutex

func (r *readLocker) Lock()   { (*RWMutex)(r).acquire(true) }
func (r *readLocker) Unlock() { (*RWMutex)(r).release(true) }

func (m *RWMutex) acquire(isShared bool) {
	task := Current()
	if task == nil {
		return
	}
	task.waitsForLock = true
	task.charge(lockWork)
	if task.node != nil {
		task.dawdle(task.locks == 0 || task.risksDeadlockAt(m))
	}
	task.isPassing = true
	for !m.try(isShared) {
		if !isShared {
			m.writersWaiting++
		}
		m.waiting.wait()
		if !isShared {
			m.writersWaiting--
		}
	}
	task.waitsForLock, task.isPassing = false, false
}

// risksDeadlockAt reports whether the task takes a lock that it has, or two locks that have also been
// taken in the opposite order. A delay then lets the goroutine come that completes the deadlock.
func (t *Task) risksDeadlockAt(next *RWMutex) (isRisky bool) {
	for _, held := range t.node.holds {
		if held.task == t {
			t.node.lockOrders[[2]*RWMutex{held.lock, next}] = true
			isRisky = isRisky || t.node.lockOrders[[2]*RWMutex{next, held.lock}]
		}
	}
	return isRisky
}

// try always succeeds outside a task, where nothing else runs.
func (m *RWMutex) try(isShared bool) bool {
	task := Current()
	if task == nil {
		return true
	}
	if m.isLocked || (isShared && m.writersWaiting > 0) || (!isShared && m.readers > 0) {
		return false
	}
	if isShared {
		m.readers++
	} else {
		m.isLocked = true
	}
	if task.node != nil {
		task.locks++
		task.node.holds = append(task.node.holds, hold{m, task, isShared, time.Now(), task.lockSite()})
		if task.receipt != nil && task.node.isLockedBy(task) {
			task.node.finishOthersStep(task)
			task.writeReceipt()
		}
	}
	return true
}

// isLockedBy reports whether a task can use the node's state. Any lock counts if the main one is
// unknown.
func (n *node) isLockedBy(t *Task) bool {
	return slices.ContainsFunc(n.holds, func(it hold) bool {
		return it.task == t && (it.lock == n.lock || n.lock == nil)
	})
}

func (m *RWMutex) release(isShared bool) {
	task := Current()
	if task == nil {
		return
	}
	if (isShared && m.readers == 0) || (!isShared && !m.isLocked) {
		panic("sync: unlock of unlocked mutex")
	}
	m.free(isShared)
	if task.node == nil {
		return
	}
	// Go lets one goroutine release the lock of another.
	holds := task.node.holds
	position := slices.IndexFunc(holds, func(it hold) bool { return it.lock == m && it.task == task })
	if position < 0 {
		position = slices.IndexFunc(holds, func(it hold) bool { return it.lock == m })
	}
	if position >= 0 {
		holds[position].task.locks--
		task.node.holds = slices.Delete(holds, position, position+1)
	}
	task.node.notice(task)
	if task.receipt != nil && task.receipt.isWritten && (task.locks == 0 || m == task.node.lock) {
		task.unlockedAt = task.lockSite()
		task.node.draft.handledAt = task.unlockedAt
	}
}

func (m *RWMutex) free(isShared bool) {
	if isShared {
		m.readers--
	} else {
		m.isLocked = false
	}
	m.waiting.wakeAll()
}

// Cond stands for sync.Cond.
type Cond struct {
	L       sync.Locker
	waiting queue
}

// NewCond stands for sync.NewCond.
func NewCond(lock sync.Locker) *Cond {
	return &Cond{L: lock}
}

func (c *Cond) Wait() {
	task := Current()
	c.waiting = append(c.waiting, task)
	c.L.Unlock()
	task.park()
	task.work, task.isBusy = 0, false
	c.L.Lock()
}

func (c *Cond) Signal() {
	if len(c.waiting) > 0 {
		c.waiting[0].makeReady()
		c.waiting = c.waiting[1:]
	}
}

func (c *Cond) Broadcast() {
	c.waiting.wakeAll()
}

// WaitGroup stands for sync.WaitGroup.
type WaitGroup struct {
	count   int
	waiting queue
}

func (w *WaitGroup) Add(delta int) {
	if w.count += delta; w.count < 0 {
		panic("sync: negative WaitGroup counter")
	} else if w.count == 0 {
		w.waiting.wakeAll()
	}
}

func (w *WaitGroup) Done() {
	w.Add(-1)
}

func (w *WaitGroup) Go(body func()) {
	w.Add(1)
	Go(func(begin func()) {
		begin()
		body()
		w.Done()
	})
}

func (w *WaitGroup) Wait() {
	if w.count > 0 {
		w.waiting.wait()
	}
}
