//go:build go1.25

package huntsim

// Carries calls between nodes. As in labrpc, a call blocks until its reply arrives, and returns
// false some time after either message is lost.

import (
	"bytes"
	"reflect"
	"strconv"
	"strings"
	"time"
)

const (
	// A run with more calls than this has a loop that sends without a pause.
	callsMax = 100_000

	// The longest that a message is late, or that a failed call takes.
	lateMax = 4 * time.Second
)

// A link is what one labrpc.ClientEnd stands for.
type link struct {
	from *node
	to   int
}

// A call is a request that waits for its reply.
type call struct {
	link
	rpc     *rpc
	request request
	caller  *Task
	// The reply, or the zero Value if the call has failed.
	reply      reflect.Value
	isFinished bool
}

func chance(percent int) bool {
	return percent > 0 && world.network.IntN(100) < percent
}

func upTo(limit time.Duration) time.Duration {
	return time.Duration(world.network.Int64N(int64(limit)))
}

// Call stands for ClientEnd.Call.
func Call(end any, method string, args, reply any) bool {
	task := Current()
	c := &call{link: world.links[end], caller: task, rpc: world.rpcNamed(method[strings.LastIndex(method, ".")+1:])}
	place := callers()
	if c.rpc == nil || !strings.HasPrefix(method, world.raft.Elem().Name()+".") {
		failAt(place, "%s calls %s, but there is no such handler", task.subject(), method)
	}
	c.rpc.questions.refuseIfOpen()
	if world.calls++; world.calls > callsMax {
		failAt(place, "The nodes send without a pause: %d calls in %s, the last", callsMax, elapsed())
	}
	sent := reflect.ValueOf(args)
	if world.isProbe {
		c.rpc.probe(sent)
	}
	c.request = c.rpc.describeRequest(sent)
	task.writeReceipt()
	c.from.observe(nil)
	c.from.write("send", `,"to":`+strconv.Itoa(c.to)+c.request.fields, place.place())
	c.send(sent, true)
	if chance(world.faults.repeatPercent) {
		c.send(sent, false)
	}
	// labrpc copies the request only when its goroutine gets to it, which may take any time.
	entries := memory(c.rpc.entries.in(sent))
	entriesAtFirst := bytes.Clone(entries)
	task.park()
	task.work, task.isBusy = 0, false
	if !bytes.Equal(entries, entriesAtFirst) {
		failAt(place, "%s overwrites the entries of a request during its call, which is a data race; "+
			"copy them out of the log under the lock before the call", task.subject())
	}
	if !c.reply.IsValid() {
		return false
	}
	transfer(c.reply, reflect.ValueOf(reply), c.rpc.hidden[1])
	fields, term, _ := c.rpc.describeReply(c.request, reflect.ValueOf(reply))
	task.pendingReceipt = `,"from":` + strconv.Itoa(c.to) + fields
	// A reply may be counted without the lock. Only a higher term can wait for it.
	if term <= c.request.term || task.holdsMainLock() {
		task.writeReceipt()
	}
	return true
}

// send delivers one copy of the request. The reply to a repetition goes nowhere.
func (c *call) send(sent reflect.Value, isAwaited bool) {
	args := reflect.New(pointee(c.rpc.method.Type.In(1)))
	transfer(sent, args, c.rpc.hidden[0])
	spawn(nil, func() {
		task, latePercent := Current(), world.faults.lateRequestPercent
		if !isAwaited {
			latePercent = 70
		}
		isDelivered := c.travel(c.from.id, c.to, latePercent, false)
		server := world.nodes[c.to]
		if isDelivered = isDelivered && server.isUp && server.raft.IsValid(); !isAwaited {
			if isDelivered {
				c.handle(task, server, args)
			}
			return
		}
		if isDelivered {
			server.serving = append(server.serving, c)
			reply := c.handle(task, server, args)
			server.finishServing(c)
			if c.travel(c.to, c.from.id, world.faults.lateReplyPercent, true) {
				c.finish(reply)
				return
			}
		}
		c.fail()
	})
}

// handle runs the handler, during which the task belongs to the server.
func (c *call) handle(task *Task, server *node, args reflect.Value) reflect.Value {
	reply := reflect.New(c.rpc.method.Type.In(2).Elem())
	if c.rpc.method.Type.In(1).Kind() != reflect.Pointer {
		args = args.Elem()
	}
	task.node = server
	task.pendingReceipt = `,"from":` + strconv.Itoa(c.from.id) + c.request.fields
	c.rpc.method.Func.Call([]reflect.Value{server.raft, args, reply})
	task.writeReceipt()
	server.observe(nil)
	fields, _, agrees := c.rpc.describeReply(c.request, reply)
	server.write("send", `,"to":`+strconv.Itoa(c.from.id)+fields, task.unlockedAt.place())
	task.node = nil
	if agrees && (c.rpc.kind == "RequestVote" || (c.rpc.entries != nil && c.rpc.entries.in(args).Len() > 0)) {
		spawn(nil, func() { world.faults.trip("answers "+c.rpc.kind, server) })
	}
	return reply
}

// travel takes the time of a message, and reports whether it arrives.
func (c *call) travel(from, to, latePercent int, isReply bool) bool {
	faults, task := &world.faults, Current()
	if faults.isCut[from][to] || chance(faults.lossPercent) {
		return false
	}
	task.sleep(500*time.Microsecond + upTo(time.Millisecond+faults.jitter))
	switch {
	case !chance(latePercent):
		return !faults.isCut[from][to]
	case isReply && chance(50):
		// The reply that does most harm arrives when its caller holds the same role again.
		role := "leader"
		if c.rpc.kind == "RequestVote" {
			role = "candidate"
		}
		for deadline := time.Now().Add(lateMax); time.Now().Before(deadline) && !world.faults.isOver; {
			if view := &c.from.view; !c.from.isUp || (view.role == role && view.term > c.request.term) {
				break
			}
			c.from.awaitRoleChange(time.Until(deadline))
		}
	default:
		task.sleep(upTo(1 + upTo(lateMax/2)))
	}
	return true
}

func (c *call) fail() {
	delay := 5*time.Millisecond + upTo(100*time.Millisecond)
	if chance(world.faults.slowFailurePercent) {
		delay = upTo(lateMax / 2)
	}
	Current().sleep(delay)
	c.finish(reflect.Value{})
}

func (c *call) finish(reply reflect.Value) {
	if !c.isFinished {
		c.reply, c.isFinished = reply, true
		c.caller.makeReady()
	}
}
