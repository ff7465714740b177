//go:build go1.25

package huntsim

// Copies all that can be read from a node or a message, so that guesses can be tested later.

import (
	"bytes"
	"path"
	"reflect"
	"slices"
	"strings"
	"time"
)

// A record has the values of a struct and of the lab's structs within it, by their paths.
type record struct {
	numbers map[string]int
	keys    map[string]string
	columns map[string]column
	// How far each timer and each time is in the future.
	timers map[string]time.Duration
	// All fields, also those that cannot be read.
	types       map[string]reflect.Type
	hasSnapshot bool
}

// depthMax limits the structs within one another.
const depthMax = 5

var simulatorPackage = reflect.TypeFor[Task]().PkgPath()

func newRecord() *record {
	return &record{numbers: map[string]int{}, keys: map[string]string{}, columns: map[string]column{},
		timers: map[string]time.Duration{}, types: map[string]reflect.Type{}}
}

func recordOf(value reflect.Value) *record {
	r := newRecord()
	if value.IsValid() {
		r.add("", value, nil)
	}
	return r
}

func (r *record) number(path string) int {
	if value, ok := r.numbers[path]; ok {
		return value
	}
	return absent
}

// isEmpty is true for a node whose Make has not returned.
func (r *record) isEmpty() bool {
	return len(r.types) == 0
}

func (r *record) add(at string, declared reflect.Value, outer []reflect.Type) {
	value := open(declared)
	// A value in a channel is hidden while a goroutine has it, so only the student can choose it.
	if declared.Kind() == reflect.Chan && declared.Type().Elem().Kind() != reflect.Pointer && !isAnyGiven(at) {
		value = declared
	}
	if at != "" {
		r.types[at], r.keys[at] = declared.Type(), key(value)
	}
	if timer, ok := settingOf(value); ok {
		r.timers[at] = time.Until(timer.due)
	}
	if !value.IsValid() && declared.Kind() == reflect.Pointer && declared.Type().Elem().Kind() == reflect.Struct {
		// The fields behind a nil pointer can be named all the same.
		value = open(reflect.New(declared.Type().Elem()))
	}
	switch {
	case value.Kind() == reflect.Struct:
		if kind := value.Type(); isLabStruct(kind) && len(outer) < depthMax && !slices.Contains(outer, kind) {
			for index := range kind.NumField() {
				name := strings.TrimPrefix(at+"."+kind.Field(index).Name, ".")
				r.add(name, value.Field(index), append(slices.Clip(outer), kind))
			}
		}
	case isList(value):
		r.addList(at, value, outer)
	case value.Kind() == reflect.Slice:
		r.hasSnapshot = r.hasSnapshot || bytes.Equal(value.Bytes(), probeSnapshot)
	case value.Kind() == reflect.Func && !isAnyGiven(at):
		// The lab's code is called only if the student has named it.
	default:
		if read := number(value); read != absent {
			r.numbers[at] = read
		}
	}
}

func (r *record) addList(at string, list reflect.Value, outer []reflect.Type) {
	first, rows := rowsOf(list)
	// An empty list has columns too.
	model := newRecord()
	model.add(at+"[]", reflect.Zero(list.Type().Elem()), outer)
	for name, kind := range model.types {
		r.types[name] = kind
	}
	columnFor := func(name string) column {
		if _, ok := r.columns[name]; !ok {
			r.columns[name] = column{first, slices.Repeat([]int{absent}, len(rows))}
		}
		return r.columns[name]
	}
	for name := range model.numbers {
		columnFor(name)
	}
	for position, row := range rows {
		if !row.IsValid() {
			continue
		}
		element := newRecord()
		element.add(at+"[]", row, outer)
		for name, value := range element.numbers {
			columnFor(name).values[position] = value
			if position == 0 {
				r.numbers[strings.Replace(name, "[]", "[0]", 1)] = value
			}
		}
	}
}

// isLabStruct leaves out the structs of Go, the course, the kit and the simulator.
func isLabStruct(kind reflect.Type) bool {
	from := kind.PkgPath()
	if slices.Contains([]string{"Persister", "ClientEnd", "TracedPeer", "tracer"}, kind.Name()) {
		return false
	}
	return from == "" || (from != simulatorPackage && strings.HasPrefix(from, path.Dir(simulatorPackage)))
}

// pathsIn lists the paths that any of the records has in one of its maps, the shortest first.
func pathsIn[V any](records []*record, of func(*record) map[string]V) (paths []string) {
	for _, r := range records {
		for name := range of(r) {
			paths = append(paths, name)
		}
	}
	slices.Sort(paths)
	paths = slices.Compact(paths)
	slices.SortStableFunc(paths, func(a, b string) int { return len(segments(a)) - len(segments(b)) })
	return paths
}

func numbersOf(r *record) map[string]int          { return r.numbers }
func keysOf(r *record) map[string]string          { return r.keys }
func columnsOf(r *record) map[string]column       { return r.columns }
func timersOf(r *record) map[string]time.Duration { return r.timers }
func typesOf(r *record) map[string]reflect.Type   { return r.types }
