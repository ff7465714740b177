// Package alarm is a timer of the lab's own, whose goroutine calls into Raft.
package alarm

import (
	"sync"
	"time"
)

type Alarm struct {
	mu  sync.Mutex
	due time.Time
}

// Run calls ring each time that the alarm is due.
func (a *Alarm) Run(ring func()) {
	go func() {
		for range time.Tick(15 * time.Millisecond) {
			if a.take() {
				ring()
			}
		}
	}()
}

func (a *Alarm) take() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.due.IsZero() || time.Now().Before(a.due) {
		return false
	}
	a.due = time.Time{}
	return true
}

func (a *Alarm) Set(delay time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.due = time.Now().Add(delay)
}
