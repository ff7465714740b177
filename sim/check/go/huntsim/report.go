//go:build go1.25

package huntsim

// The output of a run, and the places in the lab's code that it names.

import (
	"bufio"
	"fmt"
	"os"
	"path"
	"regexp"
	"runtime"
	"runtime/pprof"
	"strings"
	"time"
)

const (
	// The lab's own output beyond this is left out.
	labOutputBytesMax = 4 << 20

	// The real time after which a goroutine that has not given up its turn is reported.
	stuckSecondsMax = 15
)

var (
	output         = bufio.NewWriterSize(os.Stdout, 64<<10)
	labOutputBytes int
	labDirectory   string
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
		fail("The lab does not finish its initialization in %d s", stuckSecondsMax)
	}
	fail("%s is stuck%s: it has neither returned nor waited for a lock, a channel or a timer in %d s",
		task.subject(), at(task.place()), stuckSecondsMax)
}

func writeLabOutput(text string) {
	if labOutputBytes += len(text); labOutputBytes > labOutputBytesMax || world.isProbe {
		return
	}
	subject := "The lab"
	if task := Current(); task != nil {
		subject = task.subject()
	}
	// The prefix and the quotes keep the checker from taking it for a result or an event.
	for line := range strings.Lines(strings.NewReplacer(`"`, "”", `'`, "’").Replace(text)) {
		fmt.Fprintf(output, "%s prints: %s\n", subject, strings.TrimRight(line, "\n"))
	}
}

func end(code int) {
	output.Flush()
	os.Exit(code)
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
	fail("%s%s", fmt.Sprintf(format, values...), prefixed(", at ", where.place()))
}

// refuse ends the hunt, because the student has to name something or the lab cannot be simulated.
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

// A stack has the innermost calls of a goroutine.
type stack [16]uintptr

func callers() (calls stack) {
	runtime.Callers(2, calls[:])
	return calls
}

// nearCallers is faster, and reaches the lab from within a lock.
func nearCallers() (calls stack) {
	runtime.Callers(4, calls[:3])
	return calls
}

// places describes the calls that are in the lab, as in "raft.go:88 in RequestVote".
func (s stack) places() (places []string) {
	frames := runtime.CallersFrames(s[:])
	for hasMore := s[0] != 0; hasMore; {
		var frame runtime.Frame
		if frame, hasMore = frames.Next(); isInLab(frame.File) {
			places = append(places, describe(fmt.Sprintf("%s:%d", frame.File, frame.Line), frame.Function))
		}
	}
	return places
}

var knownPlaces = map[stack]string{}

func (s stack) place() string {
	place, isKnown := knownPlaces[s]
	if !isKnown {
		place = append(s.places(), "")[0]
		knownPlaces[s] = place
	}
	return place
}

func isInLab(file string) bool {
	return path.Dir(file) == labDirectory && !strings.HasPrefix(path.Base(file), "labkit.go") &&
		!strings.HasPrefix(path.Base(file), "huntsim_test.go")
}

// describe shortens a function such as "lab/raft.(*Raft).ticker.func1" to "ticker".
func describe(fileAndLine, function string) string {
	for _, part := range strings.Split(path.Base(function), ".")[1:] {
		if !strings.HasPrefix(part, "(") {
			return path.Base(fileAndLine) + " in " + part
		}
	}
	return path.Base(fileAndLine)
}

var profileFrame = regexp.MustCompile(`(?m)^#\t0x\w+\t(\S+)\+0x\w+\t+(.+)$`)

// goroutines returns the stacks of all goroutines, each with its task's label.
func goroutines() []string {
	var profile strings.Builder
	pprof.Lookup("goroutine").WriteTo(&profile, 1)
	return strings.Split(profile.String(), "\n\n")
}

func placeIn(goroutine string) string {
	for _, frame := range profileFrame.FindAllStringSubmatch(goroutine, -1) {
		if isInLab(frame[2]) {
			return describe(frame[2], frame[1])
		}
	}
	return ""
}

// place returns where in the lab the task is now.
func (t *Task) place() string {
	label := fmt.Sprintf(`"task":"%d"`, t.id)
	for _, goroutine := range goroutines() {
		if strings.Contains(goroutine, label) {
			return placeIn(goroutine)
		}
	}
	return ""
}

func commonestPlace() string {
	counts, commonest := map[string]int{}, ""
	for _, goroutine := range goroutines() {
		if place := placeIn(goroutine); place != "" {
			if counts[place]++; counts[place] > counts[commonest] {
				commonest = place
			}
		}
	}
	return prefixed(", most of them at ", commonest)
}
