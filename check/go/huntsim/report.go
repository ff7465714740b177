//go:build go1.25

package huntsim

// The output of a run.

import (
	"bufio"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
)

const (
	// The lab's own output beyond this is left out.
	labOutputBytesMax = 4 << 20

	// The real time after which a goroutine that has not given up its turn is reported.
	stuckSecondsMax = 15
)

// The failures that --allow can set aside, besides the checker's rules.
const (
	sharedEntries  = "shared-entries"
	lowerCaseField = "lower-case-field"
)

func isAllowed(rule string) bool {
	return slices.Contains(world.settings.Allowed, rule)
}

var (
	output         = bufio.NewWriterSize(os.Stdout, 64<<10)
	labOutputBytes int
)

func init() {
	os.Stdout = os.Stderr
	go watchForStuckTask()
}

// watchForStuckTask runs on the real clock. It finds what the simulator cannot see: a loop in
// another package, or a wait for a file or for a real lock.
func watchForStuckTask() {
	steps := int64(-1)
	for stuck := 0; stuck < stuckSecondsMax; stuck++ {
		if now := scheduler.steps.Load(); now != steps {
			steps, stuck = now, 0
		}
		time.Sleep(time.Second)
	}
	fmt.Fprintln(output, "hunt stuck")
	task := Current()
	if task == nil {
		refuse("the lab does not finish its initialization in %d s; if a package-level variable waits "+
			"for a goroutine, set it in the init function that starts that goroutine", stuckSecondsMax)
	}
	advise("End the loop there, or wait only for locks, channels and timers that the lab has created.")
	fail("%s is stuck%s: it has neither returned nor waited for a lock, a channel or a timer in %d s",
		task.subject(), at(task.place()), stuckSecondsMax)
}

func writeLabOutput(text string) {
	if labOutputBytes += len(text); labOutputBytes > labOutputBytesMax || world.isProbe {
		return
	}
	// The prefix and the quotes keep the checker from taking it for a result or an event.
	for line := range strings.Lines(strings.NewReplacer(`"`, "”", `'`, "’").Replace(text)) {
		fmt.Fprintf(output, "%s prints: %s\n", Current().subject(), strings.TrimRight(line, "\n"))
	}
}

func end(code int) {
	output.Flush()
	os.Exit(code)
}

// advise says what to do about the failure that follows.
func advise(step string) {
	fmt.Fprintf(output, "hunt advice: %s\n", step)
}

// fail ends the run as a failed test.
func fail(format string, values ...any) {
	if world.isProbe {
		endProbe()
	}
	message := strings.Join(strings.Fields(fmt.Sprintf(format, values...)), " ")
	fmt.Fprintf(output, "Fatal: %s\n--- FAIL: %s\n", message, world.name)
	end(0)
}

// failAt also names the place, and lists the calls that have led there.
func failAt(where stack, format string, values ...any) {
	places := where.places()
	for _, caller := range places[min(1, len(places)):] {
		fmt.Fprintf(output, "hunt detail: called from %s\n", caller)
	}
	if task := Current(); task != nil && task.origin.place() != "" {
		fmt.Fprintf(output, "hunt detail: its goroutine was started at %s\n", task.origin.place())
	}
	fail("%s%s", fmt.Sprintf(format, values...), prefixed(", at ", append(places, "")[0]))
}

// refuse ends the hunt, because a given name is wrong or the lab cannot be simulated.
func refuse(format string, values ...any) {
	fmt.Fprintf(output, "hunt error: "+format+"\n", values...)
	end(0)
}

func prefixed(prefix, text string) string {
	if text == "" {
		return ""
	}
	return prefix + text
}

func at(place string) string {
	return prefixed(" at ", place)
}
