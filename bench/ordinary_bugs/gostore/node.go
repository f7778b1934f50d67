package main

import (
	"fmt"
	"math/rand"
	"time"
)

const (
	tickInterval        = 25 * time.Millisecond
	heartbeatInterval   = 100 * time.Millisecond
	electionTimeout     = 400 * time.Millisecond // randomized up to twice this
	quorumCheckInterval = time.Second
	resendInterval      = 300 * time.Millisecond
	snapshotResend      = time.Second
	requestTimeout      = 800 * time.Millisecond
	leaseTime           = 2 * time.Second

	maxBatch      = 64  // entries in one message
	snapshotEvery = 100 // entries between snapshots
	keepEntries   = 20  // entries kept before a snapshot, for slower followers
)

type role string

const (
	follower     role = "follower"
	preCandidate role = "pre-candidate"
	candidate    role = "candidate"
	leader       role = "leader"
)

// Config describes one node.
type Config struct {
	ID    string
	Peers []string // the other nodes
	Mode  Mode
	Seed  int64 // must differ at each start
	Disk  Disk
	Send  func(Message) // must not block
	Logf  func(format string, args ...any)
}

// A Node is one member of a Raft cluster. It has no goroutines and no clock:
// its owner calls SetTime, then Tick, Receive or Submit any number of times,
// and then Flush. No message leaves before Flush has saved what it promises.
type Node struct {
	Config
	now     time.Duration // on a monotonic clock
	rand    *rand.Rand
	storage *Storage
	outbox  []Message
	err     error // the first storage error, which is fatal

	Ballot
	ballotChanged bool
	syncedAt      time.Duration
	log           raftLog
	commit        uint64
	applied       uint64
	snapshotIndex uint64
	state         *State

	role       role
	leader     string
	heardAt    time.Duration // the last message from a leader
	electionAt time.Duration
	votes      map[string]bool

	// The leader's bookkeeping.
	progress      map[string]*progress
	electedAt     time.Duration
	heartbeatAt   time.Duration
	quorumCheckAt time.Duration
	round         uint64
	reads         []pendingRead
	waiters       map[uint64]waiter
	leases        map[string]lease

	// The requests of this node's own clients.
	origin   string
	lastSeq  uint64
	requests []*request // in the order of their numbers
}

// NewNode recovers a node from its disk.
func NewNode(cfg Config, now time.Duration) (*Node, error) {
	storage, found, err := openStorage(cfg.Disk, cfg.Mode)
	if err != nil {
		return nil, err
	}
	n := &Node{
		Config:  cfg,
		now:     now,
		rand:    rand.New(rand.NewSource(cfg.Seed)),
		storage: storage,
		Ballot:  found.ballot,
		log:     found.log,
		state:   newState(cfg.Mode),
		role:    follower,
		waiters: map[uint64]waiter{},
		leases:  map[string]lease{},
		origin:  fmt.Sprintf("%s-%x", cfg.ID, uint64(cfg.Seed)),
	}
	if n.Mode.has(RequestIDsReused) {
		n.origin = cfg.ID
	}
	if found.snapshot.Index > 0 {
		if err := n.restore(found.snapshot); err != nil {
			return nil, err
		}
	}
	n.resetElectionTimer()
	n.Logf("recovered term %d, snapshot %d, last entry %d", n.Term, n.snapshotIndex, n.log.last())
	return n, nil
}

// SetTime tells the node the time.
func (n *Node) SetTime(now time.Duration) { n.now = now }

// Tick runs the timers that are due.
func (n *Node) Tick() {
	if n.role == leader {
		n.checkLeadership()
	} else if n.now >= n.electionAt {
		n.startPreVote()
	}
	n.expireLeases()
	n.expireRequests()
}

// Receive handles a message from a peer.
func (n *Node) Receive(m Message) {
	switch m.Kind {
	case MsgPropose:
		n.onPropose(m)
	case MsgResult:
		n.onResult(m)
	case MsgReadIndex:
		n.onReadIndex(m)
	case MsgReadIndexReply:
		n.onReadIndexReply(m)
	case MsgPreVote:
		n.onPreVote(m)
	case MsgPreVoteReply:
		n.onPreVoteReply(m)
	default:
		n.receiveInTerm(m)
	}
}

func (n *Node) receiveInTerm(m Message) {
	fromLeader := m.Kind == MsgHeartbeat || m.Kind == MsgAppend || m.Kind == MsgSnapshot
	if m.Term < n.Term {
		if fromLeader { // tell it that it is deposed
			n.send(m.From, Message{Kind: MsgHeartbeatReply, Term: n.Term})
		}
		return
	}
	if m.Term > n.Term {
		n.enterTerm(m.Term)
	}
	if fromLeader {
		n.follow(m.From)
	}
	switch m.Kind {
	case MsgVote:
		n.onVote(m)
	case MsgVoteReply:
		n.onVoteReply(m)
	case MsgHeartbeat:
		n.onHeartbeat(m)
	case MsgHeartbeatReply:
		n.onHeartbeatReply(m)
	case MsgAppend:
		n.onAppend(m)
	case MsgSnapshot:
		n.onSnapshot(m)
	case MsgAppendReply:
		n.onAppendReply(m)
	}
}

// Flush saves the node's changes, applies what is committed, answers clients
// and sends messages. After an error, the node must not be used again.
func (n *Node) Flush() error {
	for again := true; again; {
		n.dispatchRequests()
		if n.err == nil {
			n.err = n.persist()
		}
		if n.err != nil {
			return n.err
		}
		seq := n.lastSeq
		n.advanceCommit()
		n.applyCommitted()
		n.confirmReads()
		n.serveReads()
		again = n.lastSeq != seq // an answer led to another request
	}
	if n.err != nil {
		return n.err
	}
	n.replicate()
	for _, m := range n.outbox {
		n.Send(m)
	}
	n.outbox = nil
	return nil
}

func (n *Node) persist() error {
	if n.Mode.has(FollowerSyncsLate) && n.role == follower && !n.ballotChanged &&
		n.now < n.syncedAt+time.Second {
		return n.storage.write()
	}
	n.ballotChanged, n.syncedAt = false, n.now
	return n.storage.sync()
}

func (n *Node) send(to string, m Message) {
	m.From, m.To = n.ID, to
	if to == n.ID {
		n.Receive(m)
	} else {
		n.outbox = append(n.outbox, m)
	}
}

func (n *Node) quorum() int { return (len(n.Peers)+1)/2 + 1 }
