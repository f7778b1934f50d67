package main

import (
	"sort"
	"time"
)

const rotationInterval = 3 * time.Second

// progress is what the leader knows about a follower.
type progress struct {
	synced bool
	acked  Zxid
	round  uint64
	heard  time.Duration
}

// barrier is a read that waits until a quorum has answered a heartbeat round
// which began after it arrived. No later leader can have existed before that.
type barrier struct {
	id    RequestID
	round uint64
}

// lease says since when the leader has seen a token hold its lock.
type lease struct {
	token int64
	since time.Duration
}

type leadership struct {
	since       time.Duration
	established bool // a quorum has taken this leader's history
	peers       map[string]*progress
	barriers    []barrier
	leases      map[string]lease

	// The latest broadcast, and whether the timer asks for another.
	round    uint64
	sent     Zxid
	sentTime time.Duration
	due      bool
	news     bool // there are entries, a commit or a barrier to announce
}

func (n *Node) becomeLeader() {
	if n.Mode == leaderDropsTail {
		n.store.truncate(n.applied)
	}
	n.store.adopt(n.store.Accepted)
	n.role, n.votes, n.campaigns = leader, nil, 0
	n.lead = &leadership{since: n.Now(), sent: n.store.last(), due: true, peers: map[string]*progress{}}
	for _, peer := range n.Peers {
		n.lead.peers[peer] = &progress{heard: n.Now()}
	}
	n.Logf("leading epoch %d from %#x", n.store.Accepted, n.store.last())
}

func (n *Node) resign(reason string) {
	n.Logf("resigning from epoch %d: %s", n.store.Accepted, reason)
	n.broadcast(Message{Kind: msgResign})
	n.becomeLooking()
}

// hasQuorum reports whether the leader and the followers that pass a test are a majority.
func (n *Node) hasQuorum(test func(*progress) bool) bool {
	count := 1
	for _, p := range n.lead.peers {
		if test(p) {
			count++
		}
	}
	return count >= n.quorum()
}

func (n *Node) stepLeader(m Message) {
	p := n.lead.peers[m.From]
	if p == nil {
		return
	}
	p.heard = n.Now()
	switch m.Kind {
	case msgJoin:
		n.sendSync(m.From, m.Last)
	case msgAck:
		p.synced, p.acked = true, maxZxid(p.acked, m.Last)
		if m.Round > p.round {
			p.round = m.Round
		}
		n.lead.established = n.hasQuorum(func(p *progress) bool { return p.synced })
	case msgForward:
		for _, e := range m.Entries {
			n.propose(e)
		}
	case msgBarrier:
		n.addBarrier(m.ID)
	}
}

// sendSync sends a follower whose log ends at last a snapshot, if the leader
// no longer has that part of the log. Otherwise it sends the diff from their
// last common entry, after which the follower truncates.
func (n *Node) sendSync(to string, last Zxid) {
	m := Message{Kind: msgSync, Prev: n.store.floor(last), Commit: n.applied}
	if last < n.store.base || (n.Mode == eagerSnapshots && last < n.applied) {
		m.Prev, m.Snapshot = n.applied, n.state.encode()
	}
	end := n.store.last()
	if n.Mode == diffSkipsPending && n.lead.established {
		end = n.applied
	}
	m.Entries = n.store.between(m.Prev, end)
	n.send(to, m)
}

func (n *Node) propose(e Entry) {
	if !n.lead.established {
		return // the origin will send it again
	}
	if n.Mode == earlyCompare && e.Op.Kind == opCAS && n.state.matches(e.Op) {
		e.Op.Kind = opWrite
	}
	e.Zxid = maxZxid(n.store.last()+1, firstZxid(n.store.Accepted))
	n.store.append(e)
	n.lead.news = true
}

func (n *Node) addBarrier(id RequestID) {
	b := barrier{id, n.lead.round + 1}
	if n.Mode == unconfirmedRead {
		b.round = 0
	}
	n.lead.barriers = append(n.lead.barriers, b)
	n.lead.news = true
}

// flushLeader runs when the leader's own log is synced.
func (n *Node) flushLeader() {
	l := n.lead
	if l.established {
		n.advanceCommit()
		n.passBarriers()
	}
	if l.due || (l.news && n.Mode != timedBatches) {
		prev, last := maxZxid(l.sent, n.store.base), n.store.last()
		l.round++
		n.broadcast(Message{
			Kind: msgPropose, Prev: prev, Entries: n.store.between(prev, last),
			Commit: n.applied, Round: l.round,
		})
		l.sent, l.sentTime, l.due, l.news = last, n.Now(), false, false
	}
}

func (n *Node) advanceCommit() {
	acked := []Zxid{n.store.last()}
	for _, p := range n.lead.peers {
		acked = append(acked, p.acked)
	}
	sort.Slice(acked, func(i, j int) bool { return acked[i] > acked[j] })
	need := n.quorum()
	if n.Mode == minorityCommit {
		need = len(acked) / 2
	}
	if z := acked[need-1]; z > n.applied {
		n.commit(z)
		n.lead.news = true
	}
}

func (n *Node) passBarriers() {
	for l := n.lead; len(l.barriers) > 0; l.barriers = l.barriers[1:] {
		b := l.barriers[0]
		if !n.hasQuorum(func(p *progress) bool { return p.round >= b.round }) {
			return
		}
		if b.id.Node == n.ID {
			n.barrierPassed(b.id, n.applied)
		} else {
			n.send(b.id.Node, Message{Kind: msgBarrierOK, ID: b.id, Commit: n.applied})
		}
	}
}

func (n *Node) tickLeader() {
	l, now := n.lead, n.Now()
	switch {
	case !n.hasQuorum(func(p *progress) bool { return now-p.heard < quorumTimeout }):
		n.resign("no quorum")
	case n.Mode == rotatingLeader && l.established && now-l.since >= rotationInterval:
		n.resign("its turn is over")
	default:
		n.expireLocks()
		l.due = l.due || l.news || now-l.sentTime >= heartbeatInterval
	}
}

// expireLocks frees the locks that this leader has seen held for their whole
// TTL. A new leader starts counting again, so a lock never expires early.
func (n *Node) expireLocks() {
	leases := map[string]lease{}
	for key, lock := range n.state.Locks {
		if !lock.Held || lock.TTL == 0 {
			continue
		}
		l := n.lead.leases[key]
		if l.token != lock.Token {
			l = lease{lock.Token, n.Now()}
		}
		if (n.Now() - l.since).Milliseconds() <= lock.TTL {
			leases[key] = l
		} else {
			n.propose(Entry{Op: Op{Kind: opExpire, Key: key, Token: lock.Token}})
		}
	}
	n.lead.leases = leases
}
