package raft

import (
	"testing"
	"time"
)

func TestIdleLeaderKeepsItsTerm(t *testing.T) {
	simulate(t, 3, func(c *cluster) {
		c.startAll()
		time.Sleep(time.Second)
		_, first := c.leader(c.all())
		time.Sleep(3 * time.Second)
		if _, last := c.leader(c.all()); last != first {
			c.t.Fatalf("the term changed from %d to %d without a fault", first, last)
		}
	})
}

func TestAgreementWithoutAFollower(t *testing.T) {
	simulate(t, 3, func(c *cluster) {
		c.startAll()
		c.agree(c.all())
		time.Sleep(time.Second)
		leader, _ := c.leader(c.all())
		rest := c.others(c.others(leader)[0])
		c.partition(rest)
		c.agree(rest)
		_, first := c.leader(rest)
		time.Sleep(3 * time.Second)
		if _, last := c.leader(rest); last != first {
			c.t.Fatalf("the term changed from %d to %d without a new fault", first, last)
		}
	})
}

func TestOldLeaderReturns(t *testing.T) {
	simulate(t, 3, func(c *cluster) {
		c.startAll()
		c.agree(c.all())
		old, _ := c.leader(c.all())
		rest := c.others(old)
		c.partition(rest)
		c.agree(rest)
		leader, _ := c.leader(rest)
		follower := rest[0] + rest[1] - leader
		c.partition(rest, []int{old, follower})
		time.Sleep(200 * time.Millisecond)
		c.partition(c.all())
		c.agree(c.all())
	})
}

func TestLeaderIsElectedAgain(t *testing.T) {
	simulate(t, 5, func(c *cluster) {
		c.startAll()
		c.agree(c.all())
		leader, _ := c.leader(c.all())
		others := c.others(leader)
		for _, node := range others[1:] {
			c.crash(node)
		}
		c.propose(leader)
		time.Sleep(200 * time.Millisecond)

		// Of the nodes that are now up, only the leader has that entry, so only it can win.
		c.crash(others[0])
		c.partition(others[1:2], others[2:3])
		c.start(others[1])
		c.start(others[2])
		time.Sleep(2 * time.Second)
		c.partition([]int{leader, others[1]}, []int{leader, others[2]})
		c.agree([]int{leader, others[1], others[2]})
	})
}

func TestConcurrentCommands(t *testing.T) {
	simulate(t, 3, func(c *cluster) {
		c.startAll()
		leader, _ := c.leader(c.all())
		for range 5 {
			c.propose(leader)
		}
		time.Sleep(200 * time.Millisecond)
		c.agree(c.all())
	})
}

func TestRestart(t *testing.T) {
	simulate(t, 3, func(c *cluster) {
		c.startAll()
		for range 3 {
			c.agree(c.all())
		}
		c.crashAll()
		c.startAll()
		c.agree(c.all())
	})
}

func TestRandomFaults(t *testing.T) {
	simulate(t, 5, func(c *cluster) {
		below := c.network.below
		c.style = Style{below(2) == 0, below(2) == 0, below(3) == 0, 150 + below(300)}
		c.snapshotInterval = below(3) * 7
		c.network.unreliable = below(4) > 0
		c.startAll()
		for range 60 {
			node := below(c.size())
			switch below(16) {
			case 0:
				c.crash(node)
			case 1, 2:
				c.startAll()
			case 3:
				c.partition(c.others(node))
			case 4:
				others := c.others(node)
				c.partition(others[:below(5)], append(others[below(5):], node))
			case 5, 6:
				c.partition(c.all())
			default:
				for range 1 + below(4)*below(4) {
					c.propose(node)
				}
			}
			c.network.pause(0, 300)
		}
	})
}

// A goroutine that waits for a mutex stops the simulated clock, so this test uses the real one.
func TestSnapshots(t *testing.T) {
	c := newCluster(t, 3)
	c.snapshotInterval = 2
	c.startAll()
	defer c.crashAll()
	done := make(chan bool)
	go func() {
		defer close(done)
		for range 10 {
			leader, _ := c.leader(c.all())
			for range 10 {
				c.propose(leader)
			}
			c.agree(c.all())
		}
	}()
	for !isBlocked() {
		select {
		case <-done:
			return
		case <-time.After(100 * time.Millisecond):
		}
	}
	t.Fatal("the nodes do not answer")
}

// isBlocked returns whether the kit has reported a lock that is not released.
func isBlocked() (found bool) {
	tracers.Range(func(_, value any) bool {
		node := value.(*tracer)
		node.mu.Lock()
		defer node.mu.Unlock()
		found = node.heldIntervals >= traceBlockedIntervals
		return !found
	})
	return found
}
