package raft

// Ordinary tests, with the situations that the course's tests have.

import (
	"math/rand"
	"testing"
	"time"
)

func TestElections(t *testing.T) {
	c := newCluster(t, 3, false)
	for round := 0; round < 2; round++ {
		first := c.leader()
		c.disconnect(first)
		second := c.leader()
		c.disconnect(second)
		time.Sleep(time.Second)
		c.connect(first)
		c.leader()
		c.connect(second)
	}
}

func TestOldLeadersRejoin(t *testing.T) {
	c := newCluster(t, 3, false)
	c.agree(3)
	for round := 0; round < 2; round++ {
		old := c.leader()
		c.disconnect(old)
		for count := 0; count < 20; count++ {
			c.propose(old)
		}
		c.agree(2)
		next := c.leader()
		c.disconnect(next)
		c.connect(old)
		c.agree(2)
		c.connect(next)
		c.agree(3)
	}
}

func TestRestarts(t *testing.T) {
	c := newCluster(t, 3, false)
	for round := 0; round < 2; round++ {
		c.agree(3)
		c.each(c.restart)
		c.agree(3)
		old := c.leader()
		c.crash(old)
		c.agree(2)
		c.restart(old)
	}
	c.agree(3)
}

func TestUnreliableLeaders(t *testing.T) {
	c := newCluster(t, 5, false)
	c.locked(func() { c.isUnreliable = true })
	c.agree(1)
	for round := 0; round < 200; round++ {
		c.locked(func() { c.isReordering = round > 40 })
		c.each(func(id int) {
			if _, index := c.propose(id); index > 0 && rand.Intn(2) == 0 {
				defer c.disconnect(id)
				time.Sleep(time.Duration(rand.Intn(13)) * time.Millisecond)
			}
		})
		if time.Sleep(6 * time.Millisecond); rand.Intn(10) == 0 {
			time.Sleep(time.Duration(rand.Intn(500)) * time.Millisecond)
		}
		if rand.Intn(4) == 0 {
			c.connect(rand.Intn(5))
		}
	}
	c.each(c.connect)
	c.locked(func() { c.isReordering = false })
	c.agree(5)
}

func TestSnapshots(t *testing.T) {
	c := newCluster(t, 3, true)
	for round := 0; round < 6; round++ {
		c.locked(func() { c.isUnreliable = round > 2 })
		c.agree(3)
		victim := (c.leader() + round) % 3
		[]func(int){c.disconnect, c.crash}[round%2](victim)
		c.agree(2)
		for leader, count := c.leader(), 0; count < 15; count++ {
			c.propose(leader)
		}
		c.agree(2)
		[]func(int){c.connect, c.restart}[round%2](victim)
	}
	c.agree(3)
	c.each(c.restart)
	c.agree(3)
}
