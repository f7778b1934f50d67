package main

import (
	"math/rand"
	"time"
)

const (
	tickInterval      = 50 * time.Millisecond
	heartbeatInterval = 100 * time.Millisecond
	electionTimeout   = 500 * time.Millisecond // randomized to up to twice that
	quorumTimeout     = 2 * time.Second        // a leader without a quorum steps down
	resendInterval    = 400 * time.Millisecond
	requestTimeout    = 1500 * time.Millisecond
)

type role string

const (
	looking   role = "looking"
	candidate role = "candidate"
	follower  role = "follower"
	leader    role = "leader"
)

// Config is a node's identity and its connection to the world.
type Config struct {
	ID            string
	Peers         []string
	Mode          Mode
	SnapshotEvery int
	Disk          Disk
	Send          func(Message)        // must not block
	Now           func() time.Duration // a monotonic clock
	Rand          *rand.Rand
	Logf          func(format string, args ...any)
}

// Node is the protocol, without goroutines or sockets. Its owner calls Step,
// Tick and Submit from one goroutine, and Flush after each batch of them.
type Node struct {
	Config
	store    *Storage
	state    *State
	applied  Zxid // all that this node knows to be committed
	unsaved  int  // entries applied since the last snapshot
	outbox   []Message
	lastSync time.Duration

	role      role
	deadline  time.Duration   // when to start an election
	votes     map[string]bool // for the current probe or candidacy
	maxEpoch  uint32          // the highest promise that a probe has found
	campaigns int             // candidacies since there was a leader

	follow following   // valid for a follower
	lead   *leadership // set for a leader

	seq     uint64
	pending []*request // ordered by Seq
}

// NewNode recovers a node from its disk. The log after the snapshot is not
// applied until a leader says how much of it is committed.
func NewNode(cfg Config) (*Node, error) {
	store, image, err := openStorage(cfg.Disk, cfg.Mode)
	if err != nil {
		return nil, err
	}
	n := &Node{Config: cfg, store: store, state: newState(cfg.Mode), applied: store.snapZxid}
	if image != nil {
		if err := n.state.restore(image); err != nil {
			return nil, err
		}
	}
	if n.Mode == eagerSnapshots {
		n.SnapshotEvery = n.SnapshotEvery/8 + 1
	}
	if n.Mode == replayUncommitted {
		n.commit(store.last())
	}
	n.becomeLooking()
	return n, nil
}

func (n *Node) quorum() int { return (len(n.Peers)+1)/2 + 1 }

func (n *Node) send(to string, m Message) {
	m.From, m.To, m.Epoch = n.ID, to, n.store.Accepted
	n.outbox = append(n.outbox, m)
}

func (n *Node) broadcast(m Message) {
	for _, peer := range n.Peers {
		n.send(peer, m)
	}
}

// Step handles a message from a peer.
func (n *Node) Step(m Message) {
	switch m.Kind {
	case msgProbe, msgProbeOK, msgVote, msgVoteOK, msgStale, msgResign:
		n.stepElection(m)
	case msgPropose, msgSync:
		n.stepFollower(m)
	case msgJoin, msgAck, msgForward, msgBarrier:
		if n.role == leader && m.Epoch == n.store.Accepted {
			n.stepLeader(m)
		}
	case msgBarrierOK:
		n.barrierPassed(m.ID, m.Commit)
	}
}

// Tick runs the timers.
func (n *Node) Tick() {
	if n.role == leader {
		n.tickLeader()
	} else if n.Now() >= n.deadline {
		n.probe()
	}
	n.expireRequests()
}

// Flush syncs the log, and only then sends the messages that depend on it.
func (n *Node) Flush() {
	n.dispatchRequests()
	if n.Mode != timerFsync || n.Now()-n.lastSync >= time.Second {
		n.store.sync()
		n.lastSync = n.Now()
	}
	if n.role == leader {
		n.flushLeader()
	}
	n.serveReads()
	for _, m := range n.outbox {
		n.Send(m)
	}
	n.outbox = nil
}

// commit applies the log up to z.
func (n *Node) commit(z Zxid) {
	for _, e := range n.store.between(n.applied, z) {
		result := n.state.apply(e)
		n.applied = e.Zxid
		n.unsaved++
		n.entryApplied(e.ID, result)
	}
	if n.unsaved >= n.SnapshotEvery {
		label := n.applied
		if n.Mode == snapshotLabel {
			label = n.store.last()
		}
		n.store.saveSnapshot(label, n.state.encode(), n.SnapshotEvery)
		n.unsaved = 0
	}
}

// Status is what a node says about itself.
type Status struct {
	ID      string `json:"id"`
	Role    role   `json:"role"`
	Leader  string `json:"leader"`
	Epoch   uint32 `json:"epoch"`
	Last    Zxid   `json:"last"`
	Applied Zxid   `json:"applied"`
}

// Status reports the role "leader" only after a quorum has synchronized.
func (n *Node) Status() Status {
	s := Status{n.ID, n.role, n.activeLeader(), n.store.Accepted, n.store.last(), n.applied}
	if n.role == leader && !n.lead.established {
		s.Role = candidate
	}
	return s
}

// activeLeader returns the node that takes this node's requests, if any.
func (n *Node) activeLeader() string {
	switch {
	case n.role == leader && n.lead.established:
		return n.ID
	case n.role == follower && n.follow.synced:
		return n.follow.leader
	}
	return ""
}
