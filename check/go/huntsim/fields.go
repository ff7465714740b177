//go:build go1.25

package huntsim

// Reads the lab's values by reflection, whatever holds them.

import (
	"math"
	"reflect"
	"runtime"
	"strconv"
	"strings"
	"unsafe"
)

// absent stands for a number that is missing, for example behind a nil pointer.
const absent = math.MinInt32

// A field is the way from a struct to one of its values, such as "journal.Dropped". The path
// "log[0].Term" leads into the first element of a list, and "log[].Term" into each of them.
type field struct {
	Path string
	// What to add to the value, so that it counts as Figure 2 does.
	Shift int

	// The hops before and after the "[]".
	hops, inElement []hop
}

// A hop remembers where its name was last found. An interface may hold another type next time.
type hop struct {
	name  string
	owner reflect.Type
	index int
}

func segments(path string) []string {
	return strings.FieldsFunc(strings.ReplaceAll(path, "[", ".["), func(it rune) bool { return it == '.' })
}

func hopsOf(path string) []hop {
	hops := []hop{}
	for _, name := range segments(path) {
		hops = append(hops, hop{name: name})
	}
	return hops
}

// in returns the field's value, or its list, or the zero Value if that is missing.
func (f *field) in(owner reflect.Value) reflect.Value {
	if f == nil {
		return reflect.Value{}
	}
	if f.hops == nil {
		list, element, _ := strings.Cut(f.Path, "[]")
		f.hops, f.inElement = hopsOf(list), hopsOf(element)
	}
	return follow(owner, f.hops)
}

func follow(value reflect.Value, hops []hop) reflect.Value {
	value = open(value)
	for position := range hops {
		next := &hops[position]
		if next.name == "[0]" && isList(value) {
			if _, rows := rowsOf(value); len(rows) > 0 {
				value = open(rows[0])
				continue
			}
		}
		if value.Kind() != reflect.Struct {
			return reflect.Value{}
		}
		if value.Type() != next.owner {
			next.owner, next.index = value.Type(), -1
			if member, ok := next.owner.FieldByName(next.name); ok && len(member.Index) == 1 {
				next.index = member.Index[0]
			}
		}
		if next.index < 0 {
			return reflect.Value{}
		}
		value = open(value.Field(next.index))
	}
	return value
}

// owners has the pointer that each channel has last held.
var owners = map[unsafe.Pointer]reflect.Value{}

// open looks through pointers, interfaces, atomics, and a channel that holds its one value.
func open(value reflect.Value) reflect.Value {
	for {
		switch kind := value.Kind(); {
		case kind == reflect.Pointer || kind == reflect.Interface:
			value = value.Elem()
		case kind == reflect.Chan && value.Cap() == 1:
			channel := value.UnsafePointer()
			if value.Len() == 1 {
				// Receiving would wake a sender. The buffer is the third word of the runtime's hchan.
				value = reflect.NewAt(value.Type().Elem(), (*[3]unsafe.Pointer)(channel)[2]).Elem()
				if value.Kind() == reflect.Pointer {
					owners[channel] = value.Elem()
				}
			} else if owner, isLent := owners[channel]; isLent {
				// A pointer may go from one goroutine to the next without ever being in the buffer.
				value = owner
			} else {
				return value
			}
		case kind == reflect.Struct && value.Type().PkgPath() == "sync/atomic":
			inner := value.Field(value.NumField() - 1)
			if inner.Kind() == reflect.UnsafePointer {
				// The first field of an atomic.Pointer[T] has the type [0]*T.
				inner = reflect.NewAt(value.Type().Field(0).Type.Elem().Elem(), inner.UnsafePointer())
			}
			value = inner
		default:
			return value
		}
	}
}

// number reads an opened value as an integer.
func number(value reflect.Value) int {
	switch {
	case value.CanInt():
		return int(value.Int())
	case value.CanUint():
		return int(value.Uint())
	case value.CanFloat():
		return int(value.Float())
	case value.Kind() == reflect.String:
		if parsed, err := strconv.Atoi(value.String()); err == nil {
			return parsed
		}
	case isGetter(value):
		return number(open(callGetter(value)))
	}
	return absent
}

func isGetter(value reflect.Value) bool {
	return value.Kind() == reflect.Func && !value.IsNil() && value.CanAddr() &&
		value.Type().NumIn() == 0 && value.Type().NumOut() == 1
}

// callGetter runs a function of the lab outside any task, where its locks have no effect.
func callGetter(getter reflect.Value) reflect.Value {
	task := scheduler.current
	scheduler.current = nil
	defer func() { scheduler.current = task }()
	return reflect.NewAt(getter.Type(), getter.Addr().UnsafePointer()).Elem().Call(nil)[0]
}

// count reads a term or an index. Labs write "none" as 0, as -1 or as nil.
func (f *field) count(owner reflect.Value) int {
	if f == nil {
		return 0
	}
	return max(number(f.in(owner))+f.Shift, 0)
}

// key tells the values of a role or a status code apart. An object is known by its type.
func key(value reflect.Value) string {
	switch kind := value.Kind(); {
	case kind == reflect.Invalid:
		return "nil"
	case kind == reflect.String:
		return value.String()
	case kind == reflect.Bool:
		return strconv.FormatBool(value.Bool())
	case value.CanInt() || value.CanUint():
		return strconv.Itoa(number(value))
	case kind != reflect.Struct && value.IsZero():
		return "nil"
	case kind == reflect.Func:
		return runtime.FuncForPC(value.Pointer()).Name()
	}
	return value.Type().Name()
}

func isList(value reflect.Value) bool {
	switch value.Kind() {
	case reflect.Slice, reflect.Array:
		return value.Type().Elem().Kind() != reflect.Uint8
	case reflect.Map:
		kind := value.Type().Key().Kind()
		return kind >= reflect.Int && kind <= reflect.Uint64
	}
	return false
}

// rowsMax keeps a map with large keys, or an array of a fixed size, from being read as a list.
const rowsMax = 5_000

// rowsOf returns the elements of a list, and the position of the first. A map may have gaps.
func rowsOf(list reflect.Value) (first int, rows []reflect.Value) {
	if list.Kind() != reflect.Map {
		rows = make([]reflect.Value, min(list.Len(), rowsMax))
		for position := range rows {
			rows[position] = list.Index(position)
		}
		return 0, rows
	}
	first, last := math.MaxInt, math.MinInt
	keys := list.MapKeys()
	for _, it := range keys {
		first, last = min(first, number(it)), max(last, number(it))
	}
	if len(keys) == 0 || uint(last-first) >= rowsMax {
		return 0, nil
	}
	rows = make([]reflect.Value, last-first+1)
	for _, it := range keys {
		rows[number(it)-first] = list.MapIndex(it)
	}
	return first, rows
}

// A column has one number of each element of a list.
type column struct {
	first  int
	values []int
}

// of returns the number for a peer.
func (c column) of(peer int) int {
	if peer < c.first || peer-c.first >= len(c.values) {
		return absent
	}
	return c.values[peer-c.first]
}

func (f *field) column(owner reflect.Value) (c column) {
	list := f.in(owner)
	if !isList(list) {
		return c
	}
	first, rows := rowsOf(list)
	c = column{first, make([]int, len(rows))}
	for position, row := range rows {
		c.values[position] = number(follow(row, f.inElement))
	}
	return c
}

// memory returns the bytes of a slice. Comparing them is far faster than reading its elements.
func memory(slice reflect.Value) []byte {
	if slice.Kind() != reflect.Slice {
		return nil
	}
	return unsafe.Slice((*byte)(slice.UnsafePointer()), slice.Len()*int(slice.Type().Elem().Size()))
}

func pointee(kind reflect.Type) reflect.Type {
	if kind.Kind() == reflect.Pointer {
		return kind.Elem()
	}
	return kind
}
