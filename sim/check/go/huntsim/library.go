//go:build go1.25

package huntsim

// The other functions of Go's library that a lab gets in a simulated version.

import (
	"fmt"
	"math/rand/v2"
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
	if world.began.IsZero() {
		// The simulated clock begins in 2000.
		return time.Date(2000, 1, 1, 0, 0, 0, -int(world.settings.Seed%1e9), time.UTC)
	}
	return time.Now()
}

// These add some nanoseconds, because Go fires the timers of one instant in a random order.

func After(duration time.Duration) <-chan time.Time { return time.After(jittered(duration)) }
func NewTimer(duration time.Duration) *time.Timer   { return time.NewTimer(jittered(duration)) }
func NewTicker(period time.Duration) *time.Ticker   { return time.NewTicker(jittered(period)) }
func Tick(period time.Duration) <-chan time.Time    { return time.Tick(jittered(period)) }

// AfterFunc stands for time.AfterFunc.
func AfterFunc(duration time.Duration, body func()) *time.Timer {
	if Current() == nil {
		return time.AfterFunc(duration, body)
	}
	// The timer may be reset, so it can fire many times.
	model := newTask(Current().node)
	return time.AfterFunc(jittered(duration), func() {
		(&Task{id: model.id, node: model.node, turn: make(chan struct{}, 1)}).run(body)
	})
}

// Random stands for the top-level functions of math/rand/v2.
var Random = rand.New(rand.NewPCG(0, 0))

// N stands for rand.N.
func N[T ~int | ~int8 | ~int16 | ~int32 | ~int64 | ~uint | ~uint8 | ~uint16 | ~uint32 | ~uint64](limit T) T {
	return T(Random.Int64N(int64(limit)))
}

// labOutput puts what the lab prints between the events of the trace.
type labOutput struct{}

func (labOutput) Write(text []byte) (int, error) {
	writeLabOutput(string(text))
	return len(text), nil
}

func Print(values ...any) (int, error)   { return fmt.Fprint(labOutput{}, values...) }
func Println(values ...any) (int, error) { return fmt.Fprintln(labOutput{}, values...) }
func Printf(format string, values ...any) (int, error) {
	return fmt.Fprintf(labOutput{}, format, values...)
}

// These would end the process before the trace is written.

func Fatal(values ...any)                 { exits(fmt.Sprint(values...)) }
func Fatalln(values ...any)               { exits(fmt.Sprintln(values...)) }
func Fatalf(format string, values ...any) { exits(fmt.Sprintf(format, values...)) }
func Exit(code int)                       { exits(fmt.Sprint("status ", code)) }

func exits(message string) {
	subject := "The lab"
	if task := Current(); task != nil {
		subject = task.subject()
	}
	advise("The last lines of the trace show the state and the message that have led there.")
	failAt(callers(), "%s exits: %s", subject, message)
}
