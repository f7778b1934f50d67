package main

import (
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestCommands(t *testing.T) {
	s := newSim(t, Plain, 1)
	s.lead("n1")
	for i, c := range [][2]string{
		{"GET a", "NIL"}, {"CAS a 1 2", replyMismatch}, {"SET a 1", "OK"}, {"CAS a 1 2", "OK"},
		{"GET a", "VALUE 2"}, {"DEL a", "OK"}, {"GET a", "NIL"},
		{"SMEMBERS s", "VALUE []"}, {"SADD s 2", "OK"}, {"SADD s 1", "OK"},
		{"SMEMBERS s", "VALUE [1,2]"}, {"SREM s 1", "OK"}, {"SMEMBERS s", "VALUE [2]"},
		{"INCR c 3", "OK"}, {"COUNT c", "VALUE 3"},
		{"PUSH q x", "OK"}, {"POP q", "VALUE x"}, {"POP q", "NIL"},
		{"LOCK l me", "VALUE 1"}, {"LOCK l you", replyLocked},
		{"UNLOCK l 2", replyNotHolder}, {"UNLOCK l 1", "OK"},
		{"TRANSFER 0 1 101", replyInsufficient}, {"TRANSFER 0 1 5", "OK"},
		{"BALANCES", "VALUE [95,105,100,100,100,100,100,100]"},
		{"", replyBadRequest}, {"GET", replyBadRequest}, {"CREDIT 0 5", replyBadRequest},
		{"TRANSFER 0 8 1", replyBadRequest}, {"TRANSFER 0 1 -1", replyBadRequest},
	} {
		s.expect(ids[i%len(ids)], c[0], c[1])
	}
}

// A counterCheck sends increments and reads, and checks that each read lies
// between what was known when it began and what may have happened by its end.
type counterCheck struct {
	*sim
	acknowledged, seen, possible int
}

func (c *counterCheck) increment(n *Node) {
	c.possible++
	n.Submit("INCR c 1", func(reply string) {
		if reply == replyOK {
			c.acknowledged++
		} else if strings.HasPrefix(reply, "FAIL") {
			c.possible--
		}
	})
}

func (c *counterCheck) read(n *Node, answered func()) {
	acknowledged, seen := c.acknowledged, c.seen
	n.Submit("COUNT c", func(reply string) {
		count, err := strconv.Atoi(strings.TrimPrefix(reply, "VALUE "))
		if err != nil {
			return
		}
		if count < acknowledged || count < seen || count > c.possible {
			c.t.Fatalf("read %d: %d acknowledged, %d seen, %d possible", count, acknowledged, seen, c.possible)
		}
		if count > c.seen {
			c.seen = count
		}
		answered()
	})
}

func (s *sim) randomFault() {
	id := ids[s.rand.Intn(len(ids))]
	switch s.rand.Intn(12) {
	case 0:
		s.kill(id)
	case 1:
		s.powerFailure()
	case 2, 3:
		s.disks[id].crashIn = 1 + s.rand.Intn(100)
	case 4:
		s.drop = touching(id)
	case 5:
		s.drop = func(m Message) bool { return m.To == id || s.rand.Intn(10) == 0 }
	case 6:
		s.hold = touching(id)
	case 7:
		s.hold = func(Message) bool { return s.rand.Intn(20) > 0 }
	default:
		s.heal()
	}
}

// revive restarts a stopped node, in some cases after a loss of its power.
func (s *sim) revive(id string) {
	if s.nodes[id] != nil {
		return
	}
	if s.rand.Intn(2) == 0 {
		s.disks[id].losePower(s.rand.Intn(2) == 0)
	}
	if err := s.tryStart(id); err != nil && err != errCrash {
		s.t.Fatalf("%s does not start: %v", id, err)
	}
}

// TestRandomFaults checks that the plain server and the variants give only
// correct answers under faults, and that every node serves again afterwards.
func TestRandomFaults(t *testing.T) {
	for _, mode := range append([]Mode{Plain}, variants...) {
		seeds := int64(3)
		if mode == Plain {
			seeds = 20
		}
		for seed := int64(1); seed <= seeds; seed++ {
			t.Run(string(mode)+"/"+itoa(seed), func(t *testing.T) {
				runRandomFaults(&counterCheck{sim: newSim(t, mode, seed)})
			})
		}
	}
}

func runRandomFaults(c *counterCheck) {
	for ; c.now < time.Minute; c.step() {
		id := ids[c.rand.Intn(len(ids))]
		switch n, dice := c.nodes[id], c.rand.Intn(200); {
		case dice == 0:
			c.randomFault()
		case n == nil && dice < 10:
			c.revive(id)
		case n != nil && dice < 40:
			c.increment(n)
		case n != nil && dice < 80:
			c.read(n, func() {})
		}
	}
	c.heal()
	for _, id := range ids {
		c.disks[id].crashIn = 0
		c.revive(id)
	}
	c.run(5 * time.Second)
	before, answered := c.acknowledged, map[string]bool{}
	for i := 0; i < 20; i++ {
		for _, id := range ids {
			id := id
			c.increment(c.nodes[id])
			c.read(c.nodes[id], func() { answered[id] = true })
		}
		c.run(250 * time.Millisecond)
	}
	if c.acknowledged == before || len(answered) < len(ids) {
		c.t.Fatalf("no recovery: %d writes, reads at %v", c.acknowledged-before, answered)
	}
}
