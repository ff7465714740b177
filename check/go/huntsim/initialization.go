//go:build go1.25

package huntsim

// Go initializes the lab's packages before the simulation can begin. This moves the channels and
// the goroutines of that time into it. Most of them belong to a logger.

import (
	"reflect"
	"unsafe"
)

var initialization struct {
	channels  []reflect.Value
	postponed []func()
}

func isInitializing() bool {
	return world.began.IsZero()
}

// Made wraps each call of `make` that may be for a channel.
func Made[T any](made T) T {
	if isInitializing() && IsChannel(made) {
		initialization.channels = append(initialization.channels, reflect.ValueOf(made))
	}
	return made
}

// Postpone runs a part of the initialization when the simulation begins.
func Postpone(body func()) {
	initialization.postponed = append(initialization.postponed, body)
}

// finishInitialization runs what has been postponed in a task of the lab, and then calls `next`.
func finishInitialization(next func()) {
	for _, channel := range initialization.channels {
		adopt(channel)
	}
	task := newTask(nil)
	task.origin = &site{}
	go task.run(func() {
		for _, body := range initialization.postponed {
			body()
		}
		next()
	})
}

var outsideChannel = make(chan struct{})

// channelWordsMax bounds the size of the runtime's hchan.
const channelWordsMax = 16

// adopt moves a channel into the bubble of testing/synctest, whose clock stands still while a
// goroutine waits for one from outside. There is no function for that, and a new channel would not
// reach the copies that the lab has made. So this writes the word of the runtime's hchan that names
// the bubble, which is the first that only a channel from inside has.
func adopt(channel reflect.Value) {
	insideChannel := reflect.ValueOf(make(chan struct{}))
	for position := range uintptr(channelWordsMax) {
		wordOf := func(of reflect.Value) *uintptr {
			return (*uintptr)(unsafe.Add(of.UnsafePointer(), position*unsafe.Sizeof(position)))
		}
		if *wordOf(reflect.ValueOf(outsideChannel)) == 0 && *wordOf(insideChannel) != 0 {
			*wordOf(channel) = *wordOf(insideChannel)
			return
		}
	}
}
