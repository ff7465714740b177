// Package labrpc stands in for the course's RPC library, with the same kinds of faults.
package labrpc

import (
	"bytes"
	"math/rand"
	"reflect"
	"strings"
	"time"

	"6.5840/labgob"
)

// A Route is where a call would go now. Server is nil if it cannot be reached.
type Route struct {
	Server                     interface{}
	IsUnreliable, IsReordering bool
}

type ClientEnd struct {
	Name  interface{}
	Route func() Route
}

func pause(limitMs int) {
	time.Sleep(time.Duration(rand.Intn(limitMs)) * time.Millisecond)
}

func encode(value interface{}) *bytes.Buffer {
	buffer := new(bytes.Buffer)
	must(labgob.NewEncoder(buffer).Encode(value))
	return buffer
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func (e *ClientEnd) Call(method string, args interface{}, reply interface{}) bool {
	sent, route := encode(args), e.Route()
	if route.Server == nil {
		pause(7000)
		return false
	}
	if route.IsUnreliable {
		if pause(27); rand.Intn(10) == 0 {
			return false
		}
	}
	handler := reflect.ValueOf(route.Server).MethodByName(strings.TrimPrefix(method, "Raft."))
	request, response := reflect.New(handler.Type().In(0)), reflect.New(handler.Type().In(1).Elem())
	must(labgob.NewDecoder(sent).Decode(request.Interface()))
	handler.Call([]reflect.Value{request.Elem(), response})
	answer := encode(response.Interface())
	if e.Route().Server != route.Server || (route.IsUnreliable && rand.Intn(10) == 0) {
		return false
	}
	if route.IsReordering && rand.Intn(3) > 0 {
		time.Sleep(200 * time.Millisecond)
		pause(1 + rand.Intn(2000))
	}
	must(labgob.NewDecoder(answer).Decode(reply))
	return true
}
