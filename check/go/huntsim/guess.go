//go:build go1.25

package huntsim

// Chooses the field that stands for a variable. Its name makes a field a candidate, and what the
// probe has seen decides. A name that the student gives is not doubted.

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// guessLayout fills in the layout from the evidence so far.
func guessLayout() {
	l := &world.layout
	*l = layout{HasLog: l.HasLog, HasPersistence: l.HasPersistence, HasSnapshots: l.HasSnapshots,
		WrapsSnapshot: l.WrapsSnapshot}
	defer func() {
		// Reflection can meet any type, and the hunt must run all the same.
		if cause := recover(); cause != nil {
			l.lack(partMessages, "The hunt has failed to read the lab (%v). Please report that.", cause)
		}
	}()
	if seen.initial == nil {
		// Make has failed, which the first seed will show.
		l.Gaps = []gap{{partMessages, "Make does not return. Correct that first."}}
		return
	}
	records := seen.states()
	for _, it := range seen.calls {
		records = append(records, it.args)
	}
	for _, it := range world.handlers {
		records = append(records, it.emptyRecord(1), it.emptyRecord(2))
	}
	checkNames(slices.AppendSeq(pathsIn(records, typesOf), maps.Keys(world.handlers)))
	log := l.guessState()
	l.guessMessages(log)
}

func (e *evidence) states() []*record {
	records := []*record{e.initial}
	for _, it := range e.samples {
		records = append(records, it.record)
	}
	if e.afterSnapshot != nil {
		records = append(records, e.afterSnapshot)
	}
	return records
}

// A question asks which field stands for a variable.
type question struct {
	variable string
	// The struct, and what the trace lacks without an answer. That is "" if it can do without.
	owner, part string
	// The candidates, the shortest first, and the records that they come from.
	paths   []string
	records []*record
	// fits reports whether a candidate agrees with the evidence, once one of the shifts is added.
	fits   func(path string, shift int) bool
	shifts []int
	// isEvident reports whether the evidence alone can prove a candidate, whatever its name. It may
	// be nil.
	isEvident func(path string) bool
	// Whether another variable can agree with all the evidence. Only the likeliest spelling then
	// decides between the candidates that fit.
	hasLookalikes bool
	// The part of a path that has the variable's name, if that is not its last.
	naming func(path string) string
}

// An index may count from 0, or be a length.
var indexShifts = []int{0, 1, -1}

func always(string) bool { return true }

// answer returns the field, or nil if none or several could be it.
func (l *layout) answer(q question) *field {
	found := l.choose(q)
	// The evidence for a field of a message leaves less doubt, and there are many of them.
	if found != nil && q.owner == "Raft" && !isGiven(q.variable, found.Path) &&
		!matches(spellings[q.variable][0], q.nameIn(found.Path)) {
		l.Guesses = append(l.Guesses, q.variable+"="+forShell(found.Path))
	}
	return found
}

func (q question) nameIn(path string) string {
	if q.naming != nil {
		path = q.naming(path)
	}
	return nameOf(path)
}

func (l *layout) choose(q question) *field {
	if isDeclined(q.variable) {
		l.addGap(q, "it is given as `none`", "")
		return nil
	}
	if given := where(q.paths, func(path string) bool { return isGiven(q.variable, path) }); len(given) > 0 {
		return append(q.fitting(given), &field{Path: given[0]})[0]
	}
	for _, path := range pathsIn(q.records, typesOf) {
		if isGiven(q.variable, path) {
			l.addGap(q, fmt.Sprintf("the given field %s, of type %v, has held no such value", path, q.typeOf(path)), "")
			return nil
		}
	}
	reason, doubted := "no field has a usual name for it", ""
	for rank, spelling := range spellings[q.variable] {
		named := where(q.paths, func(path string) bool { return matches(spelling, q.nameIn(path)) })
		found := q.fitting(named)
		if len(found) > 0 && rank > 0 && q.hasLookalikes {
			found = q.fitting(q.paths)
		} else if len(found) > 1 && len(segments(found[0].Path)) < len(segments(found[1].Path)) {
			// A field of the struct itself goes before those of the structs within it.
			found = found[:1]
		}
		switch {
		case len(found) == 1:
			return found[0]
		case len(found) > 1:
			l.addGap(q, fmt.Sprintf("both %s and %s could be it", found[0].Path, found[1].Path), "")
			return nil
		case len(named) > 0 && doubted == "":
			reason, doubted = named[0]+" contradicts a run without faults", named[0]
		}
	}
	if q.isEvident != nil {
		if found := q.fitting(where(q.paths, q.isEvident)); len(found) == 1 {
			return found[0]
		}
	}
	l.addGap(q, reason, doubted)
	return nil
}

// fitting returns the candidates that fit with the first shift with which any does.
func (q question) fitting(paths []string) (found []*field) {
	shifts := q.shifts
	if shifts == nil {
		shifts = []int{0}
	}
	for _, shift := range shifts {
		for _, path := range paths {
			if q.fits(path, shift) {
				found = append(found, &field{Path: path, Shift: shift})
			}
		}
		if len(found) > 0 {
			break
		}
	}
	return found
}

func (q question) typeOf(path string) reflect.Type {
	for _, r := range q.records {
		if kind := r.types[path]; kind != nil {
			return kind
		}
	}
	return nil
}

func isPlainNumber(kind reflect.Type) bool {
	return kind.PkgPath() == "" && kind.Kind() >= reflect.Int && kind.Kind() <= reflect.Uint64
}

// suggestionsMax limits the fields that a message lists.
const suggestionsMax = 12

func (l *layout) lack(part, format string, values ...any) {
	l.Gaps = append(l.Gaps, gap{part, fmt.Sprintf(format, values...)})
}

// addGap says why a question has no answer. `doubted` is a field with only the right name, or "".
func (l *layout) addGap(q question, reason, doubted string) {
	if q.part == "" {
		return
	}
	var names []string
	for _, it := range q.fitting(q.paths) {
		names = append(names, forShell(it.Path))
	}
	advice := fmt.Sprintf("Once a field of %s has it, add --name %s=FIELD.", q.owner, q.variable)
	if len(names) > 0 {
		advice = fmt.Sprintf("Add --name %s=FIELD for a field of %s, such as: %s.", q.variable, q.owner,
			strings.Join(names[:min(len(names), suggestionsMax)], ", "))
	} else if doubted != "" {
		advice = fmt.Sprintf("If that is a mistake in the lab, add --name %s=%s to use it all the same.", q.variable,
			forShell(doubted))
	}
	l.lack(q.part, "The hunt cannot read %s, because %s. %s", q.variable, reason, advice)
}

// A clue is a record in which the true value of a variable is known.
type clue struct {
	*record
	truth int
}

// numberQuestion asks for the number that has the true value in each clue. The fields in `taken`
// stand for something else.
func numberQuestion(variable, owner, part string, records []*record, clues []clue, taken ...*field) question {
	q := question{variable: variable, owner: owner, part: part, records: records}
	q.paths = where(pathsIn(records, numbersOf), func(path string) bool {
		return !slices.ContainsFunc(taken, func(it *field) bool { return it != nil && it.Path == path })
	})
	q.fits = func(path string, shift int) bool {
		return all(clues, func(it clue) bool { return max(it.number(path)+shift, 0) == it.truth })
	}
	if !all(clues, func(it clue) bool { return it.truth == clues[0].truth }) {
		q.isEvident = always
	}
	return q
}

func (q question) ofIndex() question {
	q.shifts = indexShifts
	return q
}

func where[T any](items []T, isWanted func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(items), func(it T) bool { return !isWanted(it) })
}

func all[T any](items []T, holds func(T) bool) bool {
	return !slices.ContainsFunc(items, func(it T) bool { return !holds(it) })
}
