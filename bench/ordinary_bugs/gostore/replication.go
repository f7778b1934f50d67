package main

import (
	"math"
	"sort"
	"time"
)

// never is a time that does not come.
const never = time.Duration(math.MaxInt64)

// progress is what the leader knows about a follower.
type progress struct {
	match, next uint64
	told        uint64        // the commit index last sent to it
	round       uint64        // the latest heartbeat that it answered
	resendAt    time.Duration // until then, an append or snapshot is in flight
	active      bool          // it answered since the last quorum check
}

// A waiter is a node that expects the result of an entry.
type waiter struct {
	node string
	id   RequestID
	term uint64
}

func (n *Node) appendEntry(p Proposal) {
	n.storeEntry(Entry{Index: n.log.last() + 1, Term: n.Term, Proposal: p})
}

func (n *Node) storeEntry(e Entry) {
	n.log.put(e)
	n.storage.addEntry(e)
}

func (n *Node) onPropose(m Message) {
	if n.role == leader {
		n.appendEntry(m.Request)
		n.waiters[n.log.last()] = waiter{node: m.From, id: m.Request.ID, term: n.Term}
	}
}

// replicate sends each follower what it is due.
func (n *Node) replicate() {
	if n.role != leader {
		return
	}
	beat := n.now >= n.heartbeatAt
	if beat {
		n.round++
		n.heartbeatAt = n.now + heartbeatInterval
	}
	for _, peer := range n.Peers {
		p := n.progress[peer]
		// Beyond match, the follower's log may differ from the leader's.
		commit := lesser(n.commit, p.match)
		if n.Mode.has(HeartbeatOvercommits) {
			commit = n.commit
		}
		if beat || commit > p.told {
			p.told = commit
			n.send(peer, Message{Kind: MsgHeartbeat, Term: n.Term, Commit: commit, Round: n.round})
		}
		if p.next > n.log.last() || n.now < p.resendAt {
			continue
		}
		if p.next <= n.log.base {
			n.sendSnapshot(peer, p)
			continue
		}
		prev := p.next - 1
		p.resendAt = n.now + resendInterval
		n.send(peer, Message{
			Kind: MsgAppend, Term: n.Term, Commit: n.commit,
			Index: prev, LogTerm: n.log.term(prev), Entries: n.log.after(prev, maxBatch),
		})
	}
}

func (n *Node) onHeartbeat(m Message) {
	n.commitTo(lesser(m.Commit, n.log.last()))
	n.send(m.From, Message{Kind: MsgHeartbeatReply, Term: n.Term, Round: m.Round, OK: true})
}

func (n *Node) onHeartbeatReply(m Message) {
	if p := n.progress[m.From]; p != nil && m.OK {
		p.active = true
		if m.Round > p.round {
			p.round = m.Round
		}
	}
}

func (n *Node) onAppend(m Message) {
	reply := Message{Kind: MsgAppendReply, Term: n.Term, Index: m.Index}
	if m.Index > n.snapshotIndex && n.log.term(m.Index) != m.LogTerm {
		reply.Hint = n.resumeHint(m.Index)
		n.send(m.From, reply)
		return
	}
	for _, e := range m.Entries {
		if e.Index > n.snapshotIndex && n.log.term(e.Index) != e.Term {
			n.storeEntry(e)
		}
	}
	reply.OK, reply.Index = true, m.Index+uint64(len(m.Entries))
	n.commitTo(lesser(m.Commit, reply.Index))
	n.send(m.From, reply)
}

// resumeHint returns an index below a rejected one, at which the logs may agree.
func (n *Node) resumeHint(rejected uint64) uint64 {
	if rejected > n.log.last() {
		return n.log.last()
	}
	hint := rejected - 1
	for hint > n.snapshotIndex && n.log.term(hint) == n.log.term(rejected) {
		hint--
	}
	return hint
}

func (n *Node) onAppendReply(m Message) {
	p := n.progress[m.From]
	if p == nil {
		return
	}
	p.active = true
	switch {
	case m.OK && m.Index > p.match:
		p.match, p.next, p.resendAt = m.Index, m.Index+1, 0
	case !m.OK && m.Index == p.next-1:
		p.match, p.next, p.resendAt = lesser(p.match, m.Hint), m.Hint+1, 0
	}
}

// advanceCommit commits what a majority has. The leader's log must be synced.
func (n *Node) advanceCommit() {
	if n.role != leader {
		return
	}
	matches := []uint64{n.log.last()}
	for _, p := range n.progress {
		matches = append(matches, p.match)
	}
	sort.Slice(matches, func(i, j int) bool { return matches[i] < matches[j] })
	index := matches[len(matches)-n.quorum()]
	if n.Mode.has(CommitWithoutQuorum) && len(matches) > n.quorum() {
		index = matches[n.quorum()]
	}
	if n.log.term(index) == n.Term {
		n.commitTo(index)
	}
}

func (n *Node) commitTo(index uint64) {
	if index > n.commit {
		n.commit = index
	}
}

func (n *Node) applyCommitted() {
	for n.err == nil && n.applied < lesser(n.commit, n.log.last()) {
		n.applied++
		e := n.log.at(n.applied)
		result := n.state.apply(e.Proposal)
		w, waiting := n.waiters[e.Index]
		delete(n.waiters, e.Index)
		// Another leader may have put a different entry at the waiter's index.
		if waiting && (w.term == e.Term || n.Mode.has(ReplyByIndex)) {
			n.send(w.node, Message{Kind: MsgResult, Request: Proposal{ID: w.id}, Result: result})
		}
		if n.applied >= n.snapshotIndex+snapshotEvery {
			n.compact()
		}
	}
}

func lesser(a, b uint64) uint64 {
	if a < b {
		return a
	}
	return b
}
