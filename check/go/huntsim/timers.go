//go:build go1.25

package huntsim

// The simulated versions of the packages time and context. Each wait takes some nanoseconds longer,
// because Go fires the timers of one instant in a random order.

import (
	"context"
	"time"
)

// Sleep stands for time.Sleep.
func Sleep(duration time.Duration) {
	if task := Current(); task != nil {
		task.work, task.isBusy = 0, false
		task.sleep(duration)
	}
}

// Now stands for time.Now. While packages are being initialized, the simulated clock does not run
// yet, and a generator that is seeded from the real one would keep the run from replaying.
func Now() time.Time {
	if isInitializing() {
		// The simulated clock begins in 2000.
		return time.Date(2000, 1, 1, 0, 0, 0, -int(world.settings.Seed%1e9), time.UTC)
	}
	return time.Now()
}

func After(duration time.Duration) <-chan time.Time { return time.After(jittered(duration)) }
func Tick(period time.Duration) <-chan time.Time    { return time.Tick(jittered(period)) }

// A setting is what the lab has last done with a timer.
type setting struct {
	due       time.Time
	isStopped bool
}

func (s *setting) change(to setting) {
	*s = to
	Current().Wrote()
}

// start creates Go's own timer with `create`. One from the initialization is on the real clock, so
// it is replaced when the simulation begins.
func (s *setting) start(duration time.Duration, create, stop func()) {
	s.due = Now().Add(duration)
	create()
	if isInitializing() {
		Postpone(func() {
			stop()
			if s.start(duration, create, stop); s.isStopped {
				stop()
			}
		})
	}
}

// Timer stands for time.Timer.
type Timer struct {
	C       <-chan time.Time
	timer   *time.Timer
	setting setting
}

// NewTimer stands for time.NewTimer.
func NewTimer(duration time.Duration) *Timer {
	t := &Timer{}
	create := func() {
		t.timer = time.NewTimer(jittered(duration))
		t.C = t.timer.C
	}
	t.setting.start(duration, create, func() { t.timer.Stop() })
	return t
}

// AfterFunc stands for time.AfterFunc.
func AfterFunc(duration time.Duration, body func()) *Timer {
	t := &Timer{}
	create := func() { t.timer = time.AfterFunc(jittered(duration), asCallback(body)) }
	t.setting.start(duration, create, func() { t.timer.Stop() })
	return t
}

// asCallback returns a function for Go to call in a goroutine of its own, each time as a new task.
func asCallback(body func()) func() {
	if Current() == nil {
		return func() {}
	}
	model := Current().newChild()
	return func() {
		task := &Task{id: model.id, node: model.node, origin: model.origin, turn: make(chan struct{}, 1)}
		task.run(body)
	}
}

func (t *Timer) Reset(duration time.Duration) bool {
	t.setting.change(setting{due: Now().Add(duration)})
	return t.timer.Reset(duration)
}

func (t *Timer) Stop() bool {
	t.setting.change(setting{isStopped: true})
	return t.timer.Stop()
}

// Ticker stands for time.Ticker.
type Ticker struct {
	C       <-chan time.Time
	ticker  *time.Ticker
	setting setting
}

// NewTicker stands for time.NewTicker.
func NewTicker(period time.Duration) *Ticker {
	t := &Ticker{}
	create := func() {
		t.ticker = time.NewTicker(jittered(period))
		t.C = t.ticker.C
	}
	t.setting.start(period, create, func() { t.ticker.Stop() })
	return t
}

func (t *Ticker) Reset(period time.Duration) {
	t.setting.change(setting{due: Now().Add(period)})
	t.ticker.Reset(period)
}

func (t *Ticker) Stop() {
	t.setting.change(setting{isStopped: true})
	// Go allows this for a Ticker that has never been started.
	if t.ticker != nil {
		t.ticker.Stop()
	}
}

// Context stands for the package context.
var Context contexts

type contexts struct{}

func (contexts) AfterFunc(parent context.Context, body func()) (stop func() bool) {
	return context.AfterFunc(parent, asCallback(body))
}

func (contexts) WithTimeout(parent context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	// Such a context has ended already.
	if timeout <= 0 {
		return context.WithTimeout(parent, timeout)
	}
	return context.WithTimeout(parent, jittered(timeout))
}

func (contexts) WithDeadline(parent context.Context, deadline time.Time) (context.Context, context.CancelFunc) {
	return Context.WithTimeout(parent, time.Until(deadline))
}
