//go:build go1.25

package huntsim

// Once stands for sync.Once.
type Once struct {
	hasBegun bool
	running  WaitGroup
	// The node that has run the function, and the tasks that this has started.
	node    *node
	started []*Task
}

func (o *Once) Do(body func()) {
	task := Current()
	if o.hasBegun {
		// What two nodes have asked for, such as the goroutine of a logger, belongs to neither.
		if task != nil && task.node != o.node {
			for _, started := range o.started {
				started.leaveNode()
			}
		}
		o.running.Wait()
		return
	}
	o.hasBegun = true
	o.running.Add(1)
	defer o.running.Done()
	if task != nil {
		outer := task.once
		o.node, task.once = task.node, o
		defer func() { task.once = outer }()
	}
	body()
}

// OnceFunc stands for sync.OnceFunc.
func OnceFunc(body func()) func() {
	var once Once
	return func() { once.Do(body) }
}

// OnceValue stands for sync.OnceValue.
func OnceValue[T any](body func() T) func() T {
	var value T
	run := OnceFunc(func() { value = body() })
	return func() T {
		run()
		return value
	}
}

// OnceValues stands for sync.OnceValues.
func OnceValues[A, B any](body func() (A, B)) func() (A, B) {
	var first A
	var second B
	run := OnceFunc(func() { first, second = body() })
	return func() (A, B) {
		run()
		return first, second
	}
}
