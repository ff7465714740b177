//go:build go1.25

package huntsim

// The places in the lab's code that a report names.

import (
	"fmt"
	"path"
	"regexp"
	"runtime"
	"runtime/pprof"
	"slices"
	"strings"
)

// labDirectories has those of the lab's package and of the student's other packages.
var labDirectories []string

// A stack has the innermost calls of a goroutine.
type stack [14]uintptr

func callers() (calls stack) {
	runtime.Callers(2, calls[:])
	return calls
}

// places describes the calls that are in the lab, as in "raft.go:88 in RequestVote".
func (s stack) places() (places []string) {
	frames, calledFile := runtime.CallersFrames(s[:]), ""
	for hasMore := s[0] != 0; hasMore; {
		var frame runtime.Frame
		if frame, hasMore = frames.Next(); isInLab(frame.File) {
			places = append(places, describe(fmt.Sprintf("%s:%d", frame.File, frame.Line), frame.Function))
		}
		// The rewritten `go` statement is no caller. The task's origin names it.
		if strings.HasSuffix(frame.Function, "huntsim.(*Task).runStatement") && isInLab(calledFile) && len(places) > 1 {
			places = places[:len(places)-1]
		}
		calledFile = frame.File
	}
	return places
}

// A site is a line of the lab, and how a task has got there.
type site struct {
	calls stack
	// The `go` statement that has started the task.
	origin *site
	// Whether the line takes or releases a lock.
	isAtLock bool
}

// site returns where the task is, or nil if it is not the one that runs.
func (t *Task) site() *site {
	if t != scheduler.current || t.isParked {
		return nil
	}
	return &site{calls: callers(), origin: t.origin}
}

func (t *Task) lockSite() *site {
	here := t.site()
	if here != nil {
		here.isAtLock = true
	}
	return here
}

// methodSite returns the first line of a method of Raft.
func methodSite(name string) *site {
	method, _ := world.raft.MethodByName(name)
	// An address in a stack is that of the instruction after a call.
	return &site{calls: stack{method.Func.Pointer() + 1}}
}

var (
	knownPlaces = map[stack][]string{}
	lockWrapper = regexp.MustCompile(`(?i) in (\w*[^bc\W])?(lock|acquire|release|enter|leave)(\w*[^d])?$`)
)

func (s *site) places() []string {
	if s == nil {
		return nil
	}
	places, isKnown := knownPlaces[s.calls]
	if !isKnown {
		places = s.calls.places()
		for s.isAtLock && len(places) > 1 && lockWrapper.MatchString(places[0]) {
			places = places[1:]
		}
		knownPlaces[s.calls] = places
	}
	return places
}

func (s *site) place() string {
	return append(slices.Clip(s.places()), "")[0]
}

// trailMax limits the functions in a trail.
const trailMax = 3

// trail also names the callers, because a helper such as becomeFollower is rarely the one at fault.
func (s *site) trail() string {
	if s == nil {
		return ""
	}
	var trail, functions []string
	for _, place := range append(slices.Clip(s.places()), s.origin.place()) {
		_, function, _ := strings.Cut(place, " in ")
		if place != "" && !slices.Contains(functions, function) && len(trail) < trailMax {
			trail, functions = append(trail, place), append(functions, function)
		}
	}
	return strings.Join(trail, ", from ")
}

func isInLab(file string) bool {
	return slices.Contains(labDirectories, path.Dir(file)) && !strings.HasPrefix(path.Base(file), "labkit.go") &&
		!strings.HasPrefix(path.Base(file), "huntsim_test.go")
}

// describe shortens a function such as "lab/raft.(*Raft).ticker.func1" to "ticker". The name of a
// function literal begins with that of each function into which it has been inlined.
func describe(fileAndLine, function string) string {
	parts := strings.Split(strings.ReplaceAll(path.Base(function), "[...]", ""), ".")
	for _, part := range slices.Backward(parts[1:]) {
		if part, _, _ = strings.Cut(part, "-"); !matches(`(func|gowrap|deferwrap)?\d*`, part) {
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

func placeIn(goroutine string, isAtLock bool) (place string) {
	for _, frame := range profileFrame.FindAllStringSubmatch(goroutine, -1) {
		if isInLab(frame[2]) {
			if place = describe(frame[2], frame[1]); !isAtLock || !lockWrapper.MatchString(place) {
				break
			}
		}
	}
	return place
}

// place returns where in the lab the task is now.
func (t *Task) place() string {
	label := fmt.Sprintf(`"task":"%d"`, t.id)
	for _, goroutine := range goroutines() {
		if strings.Contains(goroutine, label) {
			return placeIn(goroutine, t.waitsForLock)
		}
	}
	return ""
}

func commonestPlace() string {
	counts, commonest := map[string]int{}, ""
	for _, goroutine := range goroutines() {
		if place := placeIn(goroutine, true); place != "" {
			if counts[place]++; counts[place] > counts[commonest] {
				commonest = place
			}
		}
	}
	return prefixed(", most of them at ", commonest)
}
