//go:build go1.25

package huntsim

// Carries calls between nodes. As in labrpc, a call blocks until its reply arrives, and returns
// false some time after either message is lost.

import (
	"bytes"
	"cmp"
	"fmt"
	"reflect"
	"slices"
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
	handler *handler
	rpc     *rpc
	request request
	caller  *Task
	// The reply, or the zero Value if the call has failed.
	reply      reflect.Value
	serverTerm int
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
	task, name := Current(), method[strings.LastIndex(method, ".")+1:]
	here, sent := task.site(), reflect.ValueOf(args)
	c := &call{link: world.links[end], caller: task, handler: world.handlerNamed(name), rpc: world.layout.RPCs[name]}
	if c.handler == nil || !strings.HasPrefix(method, world.raft.Elem().Name()+".") {
		advise("A handler is an exported method of Raft with a request, a pointer to a reply, and no result.")
		failAt(here.calls, "%s calls %s, but there is no such handler", task.subject(), method)
	}
	if world.calls++; world.calls > callsMax {
		advise("Sleep, or wait for something new, before you send again.")
		failAt(here.calls, "The nodes send without a pause: %d calls in %s, the last", callsMax, elapsed())
	}
	if c.rpc == nil || world.isProbe {
		c.rpc = &rpc{}
	}
	recordReply := recordCall(c, sent)
	c.request = c.rpc.describeRequest(method, sent)
	task.writeReceipt()
	c.from.observe(task)
	c.from.write("send", `,"to":`+strconv.Itoa(c.to)+c.request.fields, here.trail())
	c.send(sent, true)
	if chance(world.faults.repeatPercent) {
		c.send(sent, false)
	}
	// labrpc copies the request only when its goroutine gets to it, which may take any time.
	var lists, listsAtFirst [][]byte
	for _, list := range c.handler.lists {
		shared := memory(list.in(sent))
		lists, listsAtFirst = append(lists, shared), append(listsAtFirst, bytes.Clone(shared))
	}
	task.park()
	task.work, task.isBusy = 0, false
	if !slices.EqualFunc(lists, listsAtFirst, bytes.Equal) && !isAllowed(sharedEntries) {
		advise("Copy the entries out of the log while you hold the lock. " +
			"To go on without that, pass --allow " + sharedEntries + ".")
		fmt.Fprintf(output, "hunt detail: the log was last written at %s\n",
			cmp.Or(c.from.logWrittenAt.trail(), "an unknown place"))
		failAt(here.calls, "%s overwrites the entries of a request during its call, which is a data race", task.subject())
	}
	if !c.reply.IsValid() {
		return false
	}
	transfer(c.reply, reflect.ValueOf(reply), c.handler.hidden[1])
	recordReply(c.reply)
	fields, term, _ := c.rpc.describeReply(c.request, reflect.ValueOf(reply), c.serverTerm)
	task.receipt = &receipt{fields: `,"from":` + strconv.Itoa(c.to) + fields, at: here}
	// A reply may be counted without the lock. Only a higher term can wait for it.
	if term <= c.request.term || c.from.isLockedBy(task) {
		task.writeReceipt()
	} else {
		c.from.draft.handledAt = here
	}
	return true
}

// send delivers one copy of the request. The reply to a repetition goes nowhere.
func (c *call) send(sent reflect.Value, isAwaited bool) {
	args := c.handler.copyOf(sent)
	spawn(nil, func() {
		latePercent := world.faults.lateRequestPercent
		if !isAwaited {
			latePercent = 70
		}
		isDelivered := c.travel(c.from.id, c.to, latePercent, false)
		if isDelivered && c.request.isChecked() {
			world.nodes[c.to].admit(&challenge{c.request.term, c.request.isFromLeader()})
		}
		server := world.nodes[c.to]
		if isDelivered = isDelivered && server.isServing(); !isAwaited {
			if isDelivered {
				c.handle(server, args)
			}
			return
		}
		if isDelivered {
			server.serving = append(server.serving, c)
			reply, term := c.handle(server, args)
			c.serverTerm = server.draft.term
			server.finishServing(c)
			if c.travel(c.to, c.from.id, world.faults.lateReplyPercent, true) {
				if c.request.isChecked() {
					c.from.admit(&challenge{term: term})
				}
				c.finish(reply)
				return
			}
		}
		c.fail()
	})
}

// handle runs the handler, during which the task belongs to the server. It returns the reply and
// its term.
func (c *call) handle(server *node, args reflect.Value) (reflect.Value, int) {
	task, entry := Current(), methodSite(c.handler.Name)
	a := newAnswer(task, c.handler.newReply())
	task.node, task.unlockedAt, server.answers = server, nil, append(server.answers, a)
	task.receipt = &receipt{fields: `,"from":` + strconv.Itoa(c.from.id) + c.request.fields, at: entry}
	c.handler.run(server, args, a.reply)
	server.answers = slices.DeleteFunc(server.answers, func(it *answer) bool { return it == a })
	task.writeReceipt()
	server.notice(task)
	fields, term, agrees := c.rpc.describeReply(c.request, a.reply, server.draft.term)
	repliedAt := cmp.Or(a.site(agrees), entry)
	server.draft.handledAt = repliedAt
	server.observe(task)
	server.write("send", `,"to":`+strconv.Itoa(c.from.id)+fields, repliedAt.trail())
	task.node, task.receipt = nil, nil
	if c.request.kind == "RequestVote" && !agrees {
		server.refusal = func() { c.handle(server, c.handler.copyOf(args)) }
	} else if agrees && (c.request.kind == "RequestVote" || c.request.lastIndex > c.rpc.Index.count(args)) {
		spawn(nil, func() { world.faults.trip("answers "+c.request.kind, server) })
	}
	return a.reply, term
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
		if c.request.kind == "RequestVote" {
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
