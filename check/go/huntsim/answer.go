//go:build go1.25

package huntsim

// Finds the line that has decided a reply. A handler may leave that to another goroutine.

import (
	"bytes"
	"cmp"
	"reflect"
	"slices"
	"unsafe"
)

// An answer is a reply whose handler has not returned yet.
type answer struct {
	task  *Task
	reply reflect.Value
	// The reply's bytes, and a copy of them as they were last seen.
	memory, seen []byte
	// The latest write to the reply, and the latest line of another task that has had a part in it.
	writtenAt, helpedAt *site
}

func newAnswer(task *Task, reply reflect.Value) *answer {
	memory := unsafe.Slice((*byte)(reply.UnsafePointer()), reply.Type().Elem().Size())
	return &answer{task: task, reply: reply, memory: memory, seen: bytes.Clone(memory)}
}

func (a *answer) notice(writer *Task) {
	if bytes.Equal(a.memory, a.seen) {
		return
	}
	copy(a.seen, a.memory)
	if a.writtenAt = writer.site(); writer != a.task {
		a.helpedAt = a.writtenAt
	}
}

// noticeWaker looks whether a task's send on a channel has just woken the handler.
func (a *answer) noticeWaker(sender *Task) {
	isReady := slices.Contains(scheduler.ready, a.task)
	if isReady && !a.task.isPassing && sender != a.task && sender.sentAt != nil && a.helpedAt == nil {
		a.helpedAt = sender.sentAt
	}
}

// site may return nil. A refusal is often only an early return, which a deferred Unlock shows.
func (a *answer) site(agrees bool) *site {
	if agrees {
		return cmp.Or(a.helpedAt, a.writtenAt, a.task.unlockedAt)
	}
	return cmp.Or(a.helpedAt, a.task.unlockedAt, a.writtenAt)
}
