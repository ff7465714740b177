//go:build go1.25

package huntsim

// Tells a node that ignores a higher term from one that has not got to it yet.
//
// The checker blames a node that is unchanged after three such messages. A lab may pass them
// through a queue, and the simulator itself delays goroutines. So the network holds the next one
// back until the node has stepped down, or has had the time to and has nothing left to do.

import "time"

// patience is enough for a lab that polls its queue.
const patience = 150 * time.Millisecond

// A challenge is a message that must make its receiver a follower.
type challenge struct {
	term         int
	isFromLeader bool
}

func (c *challenge) isOpen(n *node) bool {
	return n.isUp && (c.term > n.view.term || (c.isFromLeader && c.term == n.view.term && n.view.role == "candidate"))
}

// admit returns when a message may reach the node.
func (n *node) admit(message *challenge) {
	for n.challenge != nil && message.isOpen(n) {
		n.awaitRoleChange(patience)
	}
	if !message.isOpen(n) {
		return
	}
	n.challenge = message
	spawn(nil, func() {
		Sleep(patience)
		for n.challenge == message && (n.delayed > 0 || (n.lock != nil && n.lock.isLocked)) {
			Sleep(patience / 10)
		}
		if n.challenge == message {
			n.challenge = nil
			n.observe(Current())
		}
	})
}

// delay sleeps on behalf of the simulator, and not of the lab.
func (t *Task) delay(duration time.Duration) {
	n := t.node
	if n == nil {
		t.sleep(duration)
		return
	}
	n.delayed++
	t.sleep(duration)
	n.delayed--
}
