//go:build go1.25

package huntsim

// Follows a node's election timer, so that a cluster without a leader has a line to begin with.

import (
	"cmp"
	"fmt"
	"reflect"
	"time"
)

// A timeout is the latest change of a node's election timer.
type timeout struct {
	setting
	isRead  bool
	setAt   *site
	setTime time.Time
}

// settingOf reads a timer, or a time such as a deadline or that of the last heartbeat.
func settingOf(value reflect.Value) (setting, bool) {
	if !value.CanAddr() {
		return setting{}, false
	}
	switch address := value.Addr().UnsafePointer(); value.Type() {
	case reflect.TypeFor[time.Time]():
		return setting{due: *(*time.Time)(address)}, true
	case reflect.TypeFor[Timer]():
		return (*Timer)(address).setting, true
	case reflect.TypeFor[Ticker]():
		return (*Ticker)(address).setting, true
	}
	return setting{}, false
}

// noticeTimeout puts any change of the timer down to the task.
func (n *node) noticeTimeout(t *Task) {
	now, ok := settingOf(world.layout.Timer.in(n.raft))
	if ok && (!n.timeout.isRead || now != n.timeout.setting) {
		n.timeout = timeout{now, true, t.site(), time.Now()}
	}
}

// explainTimeout says where the timer was last set, if the node has left it alone for long.
func (n *node) explainTimeout() {
	it := n.timeout
	if !n.isUp || !it.isRead || n.view.role == "leader" || time.Since(it.setTime) < silenceMax {
		return
	}
	action, effect := "set", ""
	isTimer := world.layout.Timer.in(n.raft).Type() == reflect.TypeFor[Timer]()
	switch {
	case it.isStopped:
		action = "stopped"
	case it.due.After(time.Now()):
		effect = ", so that it runs out only at " + timeOf(it.due)
	case isTimer:
		effect = ", so that it fired at " + timeOf(it.due)
	}
	fmt.Fprintf(output, "hunt detail: node %d %s its election timer (%s) at %s%s, and never set it again: %s\n",
		n.id, action, world.layout.Timer.Path, timeOf(it.setTime), effect, cmp.Or(it.setAt.trail(), "in Make"))
}
