package main

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

var seeds = flag.Int("seeds", 1, "seeds per scenario; with more than 1, defects report how often they show")

var checkers = map[string]func([]*call) error{
	"register": checkRegisters, "cas-register": checkRegisters, "set": checkSet,
	"counter": checkCounter, "queue": checkQueue, "bank": checkBank, "lock": checkLock,
}

// trial is a cluster with three clients of each node.
type trial struct {
	*sim
	workload string
	history  []*call
	lastRead map[string]int64
	stopped  bool
}

func (t *trial) invoke(h *host, op Op, then func(*call)) {
	c := &call{Op: op, start: t.now, end: never}
	t.history = append(t.history, c)
	done := func(r Result) {
		if c.end == never {
			c.Result, c.end = r, t.now
			then(c)
		}
	}
	if h.node == nil {
		t.after(100*ms, func() { done(Result{Outcome: Refused}) })
		return
	}
	t.after(2*time.Second, func() { done(Result{Outcome: Unknown}) })
	t.call(h, func(n *Node) { n.Submit(op, done) })
}

func (t *trial) nextOp(read bool) Op {
	unique := int64(len(t.history) + 1)
	pick := func(query, update Op) Op {
		if read {
			return query
		}
		return update
	}
	switch t.workload {
	case "set":
		return pick(Op{Kind: opElements}, Op{Kind: opSetAdd, Value: unique})
	case "counter":
		return pick(Op{Kind: opCount}, Op{Kind: opIncrement, Value: 1})
	case "queue":
		return pick(Op{Kind: opDequeue}, Op{Kind: opEnqueue, Value: unique})
	case "bank":
		return pick(Op{Kind: opBalances}, Op{Kind: opTransfer, From: 2 * t.rand.Intn(4), To: 2*t.rand.Intn(4) + 1, Value: 5})
	case "lock":
		return Op{Kind: opAcquire, TTL: 2000}
	}
	op := Op{Kind: opWrite, Key: fmt.Sprint(len(t.history)/100*2 + t.rand.Intn(2)), Value: unique}
	if t.workload == "cas-register" {
		op.Kind = opCAS
		if old := t.lastRead[op.Key]; old != 0 {
			op.Old = &old
		}
	} else if t.rand.Intn(3) == 0 {
		op.Kind, op.Value = opDelete, 0
	}
	return pick(Op{Kind: opRead, Key: op.Key}, op)
}

func (t *trial) client(h *host) {
	again := func(*call) { t.after(t.upTo(120*ms), func() { t.client(h) }) }
	if t.stopped {
		return
	}
	t.invoke(h, t.nextOp(t.rand.Intn(3) == 0), func(c *call) {
		if c.ok() && c.Kind == opRead {
			t.lastRead[c.Key] = c.number()
		}
		if !c.ok() || c.Kind != opAcquire {
			again(c)
			return
		}
		hold := t.upTo(400 * ms)
		if t.rand.Intn(8) == 0 {
			hold = 2200 * ms // beyond the TTL
		}
		t.after(hold, func() { t.invoke(h, Op{Kind: opRelease, Token: c.number()}, again) })
	})
}

// ask repeats an operation until the node serves it.
func (t *trial) ask(h *host, op Op) (*call, error) {
	for deadline := t.now + 10*time.Second; t.now < deadline; {
		var c *call
		for t.invoke(h, op, func(done *call) { c = done }); c == nil; {
			t.run(5 * ms)
		}
		if c.ok() || c.Result.Outcome == Conflict {
			return c, nil
		}
	}
	return nil, fmt.Errorf("%s is unavailable", h.id)
}

// finalReads reads everything through each node.
func (t *trial) finalReads() error {
	ops := []Op{t.nextOp(true)}
	if strings.HasSuffix(t.workload, "register") {
		for key := len(t.history)/100*2 + 1; key >= 0; key-- {
			ops = append(ops, Op{Kind: opRead, Key: fmt.Sprint(key)})
		}
	}
	for _, h := range t.hosts {
		for _, op := range ops {
			if _, err := t.ask(h, op); err != nil {
				return err
			}
		}
	}
	for t.workload == "queue" {
		if c, err := t.ask(t.anyHost(), ops[0]); err != nil || c.number() == 0 {
			return err
		}
	}
	return nil
}

type scenario struct {
	workload string
	faults   func(*sim)
}

// play returns the first thing that clients can see to be wrong.
func (sc scenario) play(s *sim) error {
	t := &trial{sim: s, workload: sc.workload, lastRead: map[string]int64{}}
	for i := 0; i < 3*len(s.hosts); i++ {
		t.client(s.hosts[i%len(s.hosts)])
	}
	s.run(3*time.Second + s.upTo(time.Second))
	sc.faults(s)
	s.heal()
	s.run(2 * time.Second)
	t.stopped = true
	s.run(3 * time.Second)
	if err := t.finalReads(); err != nil {
		return err
	}
	return checkers[sc.workload](t.history)
}

func noFaults(s *sim) { s.run(5 * time.Second) }

func isolateLeader(d time.Duration) func(*sim) {
	return func(s *sim) { s.isolate(s.leader()); s.run(d) }
}

func isolateFollower(d time.Duration) func(*sim) {
	return func(s *sim) { s.isolate(s.follower()); s.run(d) }
}

func powerOffAll(s *sim) { s.powerOff(s.hosts...); s.run(500 * ms) }
func killAll(s *sim)     { s.kill(s.hosts...); s.run(500 * ms) }
func slowOne(s *sim)     { s.slow(s.follower(), 100*ms); s.run(4 * time.Second) }

func slowAll(s *sim, d time.Duration) {
	for _, h := range s.hosts {
		s.slow(h, d)
	}
}

// scenarios are those that README.md describes.
var scenarios = map[Mode]scenario{
	minorityCommit: {"set", isolateLeader(3 * time.Second)},
	noTruncation:   {"counter", isolateLeader(2 * time.Second)},
	diffSkipsPending: {"set", func(s *sim) {
		slowAll(s, 20*ms)
		s.kill(s.follower())
		s.run(time.Second)
		s.heal()
		slowAll(s, 20*ms)
		s.run(time.Second)
	}},
	voteByEpoch: {"set", func(s *sim) {
		l := s.leader()
		isolateFollower(time.Second)(s)
		s.heal()
		s.kill(l)
		s.run(2 * time.Second)
	}},
	leaderDropsTail: {"set", killAll},
	unconfirmedRead: {"register", isolateLeader(3 * time.Second)},
	sharedBarrier:   {"set", slowOne},
	timerFsync:      {"set", powerOffAll},
	snapshotNoFsync: {"set", powerOffAll},
	snapshotLabel: {"bank", func(s *sim) {
		slowAll(s, 20*ms)
		s.run(4 * time.Second)
		killAll(s)
	}},
	snapshotMerge:     {"register", isolateFollower(8 * time.Second)},
	snapshotOmitsLock: {"lock", killAll},
	resendTwice:       {"counter", func(s *sim) { s.slow(s.follower(), 250*ms); s.run(3 * time.Second) }},
	timeoutAsRefusal: {"queue", func(s *sim) {
		s.leader().links[s.follower().id].cut = true
		s.run(3 * time.Second)
	}},
	requestIDReuse: {"set", func(s *sim) { s.kill(s.follower()); s.run(time.Second) }},
	replayUncommitted: {"queue", func(s *sim) {
		l := s.leader()
		isolateLeader(2 * time.Second)(s)
		s.kill(l)
	}},
	syncOnce:        {"register", isolateFollower(2 * time.Second)},
	earlyCompare:    {"cas-register", noFaults},
	splitTransfer:   {"bank", noFaults},
	releaseAnyToken: {"lock", noFaults},
}

func TestClientsSeeEachDefect(t *testing.T) {
	for _, mode := range defects {
		mode, sc := mode, scenarios[mode]
		t.Run(string(mode), func(t *testing.T) {
			shown, seed := 0, 0
			for ; seed < *seeds || (shown == 0 && seed < 30); seed++ {
				err := sc.play(newSim(mode, 3, 200, int64(seed)))
				if err == nil {
					continue
				}
				if shown++; shown == 1 {
					t.Log(err)
				}
				if err := sc.play(newSim(plain, 3, 200, int64(seed))); err != nil {
					t.Errorf("plain fails too, with seed %d: %v", seed, err)
				}
			}
			if t.Logf("shown by %d of %d seeds", shown, seed); shown == 0 {
				t.Fail()
			}
		})
	}
}

// randomFaults piles up faults, and heals now and then.
func randomFaults(s *sim) {
	for i := 0; i < 16; i++ {
		h := s.anyHost()
		if s.rand.Intn(2) == 0 {
			h = s.leader()
		}
		switch s.rand.Intn(9) {
		case 0:
			s.isolate(h)
		case 1:
			h.links[s.anyHost().id].cut = true
		case 2:
			s.slow(h, s.upTo(400*ms))
		case 3:
			s.kill(h)
		case 4:
			s.powerOff(s.hosts...)
			s.heal()
		case 5:
			h.paused = h.node != nil
		case 6:
			s.unreliable = true
		default:
			s.heal()
			for _, h := range s.hosts {
				h.disk.fuse = s.rand.Intn(20) * s.rand.Intn(2)
			}
		}
		s.run(s.upTo(2 * time.Second))
		if s.rand.Intn(2) == 0 {
			s.heal()
			s.run(s.upTo(time.Second))
		}
	}
	s.heal()
	s.run(4 * time.Second)
}

func TestCorrectModesSurviveRandomFaults(t *testing.T) {
	workloads := []string{"register", "cas-register", "set", "counter", "queue", "bank", "lock"}
	for m, mode := range correctModes {
		for w, workload := range workloads {
			if *seeds == 1 && mode != plain && w != m {
				continue // a quick run gives each variant one workload
			}
			for i := 0; i < *seeds; i++ {
				seed := int64(i*100 + m*len(workloads) + w)
				s := newSim(mode, 3+2*((i+m+w)%2), []int{200, 40, 8}[(i+w)%3], seed)
				if err := (scenario{workload, randomFaults}).play(s); err != nil {
					t.Errorf("%s, %s, seed %d: %v", mode, workload, seed, err)
				}
				for attempt := 0; !converged(s); attempt++ {
					if s.run(130 * ms); attempt == 30 {
						t.Fatalf("%s, %s, seed %d: the nodes differ", mode, workload, seed)
					}
				}
			}
		}
	}
}

func converged(s *sim) bool {
	for _, h := range s.hosts {
		if h.node == nil || !bytes.Equal(h.node.state.encode(), s.hosts[0].node.state.encode()) {
			return false
		}
	}
	return true
}

func TestMajorityIsAvailable(t *testing.T) {
	for _, mode := range correctModes {
		for _, nodes := range []int{3, 5} {
			for seed := 0; seed < *seeds; seed++ {
				tr := &trial{sim: newSim(mode, nodes, 200, int64(seed))}
				for i := 0; i < nodes/2; i++ {
					tr.run(2 * time.Second)
					tr.kill(tr.leader())
				}
				for _, h := range tr.hosts {
					if _, err := tr.ask(h, Op{Kind: opWrite, Value: 1}); h.node != nil && err != nil {
						t.Errorf("%s, %d nodes, seed %d: %v", mode, nodes, seed, err)
					}
				}
			}
		}
	}
}

func TestModesAreDocumented(t *testing.T) {
	readme, _ := os.ReadFile("README.md")
	cases, _ := os.ReadFile("cases.yaml")
	for _, mode := range append(correctModes, defects...) {
		want := fmt.Sprintf("  %s: {plan: %s", mode, scenarios[mode].workload)
		if !bytes.Contains(readme, []byte(mode)) || !bytes.Contains(cases, []byte(want)) {
			t.Errorf("%s is missing from README.md, or %q from cases.yaml", mode, want)
		}
	}
}
