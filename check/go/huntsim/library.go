//go:build go1.25

package huntsim

// The other functions of Go's library that a lab gets in a simulated version.

import (
	"fmt"
	"math/rand/v2"
	"os"
)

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

// These serve a student who looks for a deadlock. A real wait for the network or for a signal would
// stop the clock.

func ListenAndServe(string, any) error      { select {} }
func Notify(chan<- os.Signal, ...os.Signal) {}

// These would end the process before the trace is written.

func Fatal(values ...any)                 { exits(fmt.Sprint(values...)) }
func Fatalln(values ...any)               { exits(fmt.Sprintln(values...)) }
func Fatalf(format string, values ...any) { exits(fmt.Sprintf(format, values...)) }
func Exit(code int)                       { exits(fmt.Sprint("status ", code)) }

func exits(message string) {
	advise("The last lines of the trace show the state and the message that have led there.")
	failAt(callers(), "%s exits: %s", Current().subject(), message)
}
