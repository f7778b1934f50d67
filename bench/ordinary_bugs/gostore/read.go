package main

// A read asks the leader for its commit index. The leader answers after a
// majority has confirmed that it still leads. The client's node then waits
// until it has applied that index, and answers from its own state.

// A pendingRead waits at the leader for a majority to answer a heartbeat.
type pendingRead struct {
	node  string
	id    RequestID
	round uint64 // the first heartbeat sent after the read arrived
	index uint64
	known bool // index is set
}

func (n *Node) onReadIndex(m Message) {
	if n.role == leader {
		n.reads = append(n.reads, pendingRead{node: m.From, id: m.Request.ID, round: n.round + 1})
		n.heartbeatAt = n.now
	}
}

func (n *Node) confirmReads() {
	// A new leader does not know what is committed until its own entry is.
	if n.log.term(n.commit) != n.Term && !n.Mode.has(NewLeaderReadsEarly) {
		return
	}
	var rest []pendingRead
	for _, r := range n.reads {
		if !r.known {
			r.index, r.known = n.commit, true
		}
		if n.roundConfirmed(r.round) || n.Mode.has(UnconfirmedRead) {
			n.send(r.node, Message{Kind: MsgReadIndexReply, Request: Proposal{ID: r.id}, Index: r.index})
		} else {
			rest = append(rest, r)
		}
	}
	n.reads = rest
}

func (n *Node) roundConfirmed(round uint64) bool {
	count := 1
	for _, p := range n.progress {
		if p.round >= round {
			count++
		}
	}
	return count >= n.quorum()
}

func (n *Node) onReadIndexReply(m Message) {
	if r := n.findRequest(m.Request.ID); r != nil && r.command.readOnly() && !r.confirmed {
		r.confirmed, r.readIndex = true, m.Index
	}
}

func (n *Node) serveReads() {
	for _, r := range n.openRequests() {
		if r.confirmed && (n.applied >= r.readIndex || n.Mode.has(FollowerReadsEarly)) {
			n.finish(r, n.state.query(r.command))
		}
	}
}
