package main

import "time"

const (
	batchInterval = 250 * time.Millisecond // in the mode BatchedWrites
	deferral      = 2 * time.Second        // in the mode DeferredWrites
)

// A request is a command of one of this node's clients. The node sends it to
// the leader, again if necessary, until it has an answer or runs out of time.
type request struct {
	seq      uint64
	command  Command
	done     func(reply string)
	deadline time.Duration
	sendAt   time.Duration // when to send it, or to send it again
	sentTerm uint64        // the term in which it was last sent, or 0

	confirmed bool // a read has its index
	readIndex uint64
}

// Submit starts to execute a client's line. The node calls done exactly once.
func (n *Node) Submit(line string, done func(reply string)) {
	c, err := parseCommand(line)
	switch {
	case err != nil:
		done(replyBadRequest)
	case c[0] == "STATUS":
		done(string(mustJSON(map[string]any{
			"role": n.role, "term": n.Term, "leader": n.leader, "applied": n.applied,
		})))
	case n.Mode.has(LoadShedding) && n.rand.Intn(4) == 0:
		done(replyBusy)
	case c.readOnly():
		n.start(c, 0, done)
	default:
		n.submitWrite(c, done)
	}
}

func (n *Node) submitWrite(c Command, done func(string)) {
	switch {
	case n.Mode.has(WritesAtLeaderOnly) && n.role != leader:
		done(replyNotLeader)
	case n.Mode.has(BatchedWrites):
		n.start(c, batchInterval-n.now%batchInterval, done)
	case n.Mode.has(DeferredWrites) && n.rand.Intn(20) == 0:
		n.start(c, deferral, func(string) {})
		done(replyUnknown)
	case n.Mode.has(CASNotAtomic) && c[0] == "CAS":
		n.start(Command{"GET", c[1]}, 0, func(current string) {
			switch current {
			case replyValue(c[2]):
				n.start(Command{"SET", c[1], c[3]}, 0, done)
			case replyUnavailable:
				done(current)
			default:
				done(replyMismatch)
			}
		})
	case n.Mode.has(TransferInTwoSteps) && c[0] == "TRANSFER":
		n.start(Command{"DEBIT", c[1], c[3]}, 0, func(debited string) {
			if debited == replyOK {
				n.start(Command{"CREDIT", c[2], c[3]}, 0, done)
			} else {
				done(debited)
			}
		})
	default:
		n.start(c, 0, done)
	}
}

func (n *Node) start(c Command, delay time.Duration, done func(string)) {
	n.enlist(&request{command: c, done: done, sendAt: n.now + delay, deadline: n.now + delay + requestTimeout})
}

// enlist gives a request the next number.
func (n *Node) enlist(r *request) {
	n.lastSeq++
	r.seq = n.lastSeq
	n.requests = append(n.requests, r)
}

func (n *Node) delist(r *request) {
	for i, other := range n.requests {
		if other == r {
			n.requests = append(n.requests[:i], n.requests[i+1:]...)
			return
		}
	}
}

func (n *Node) finish(r *request, reply string) {
	n.delist(r)
	r.done(reply)
}

// openRequests returns a copy, so that a loop over it may finish requests.
func (n *Node) openRequests() []*request { return append([]*request(nil), n.requests...) }

func (n *Node) findRequest(id RequestID) *request {
	for _, r := range n.requests {
		if id == (RequestID{n.origin, r.seq}) {
			return r
		}
	}
	return nil
}

// dispatchRequests sends the leader the requests that are new, that have had
// no answer for a while, or that went to an earlier leader.
func (n *Node) dispatchRequests() {
	if n.leader == "" {
		return
	}
	for _, r := range n.openRequests() {
		sent := r.sentTerm != 0
		due := n.now >= r.sendAt || sent && r.sentTerm != n.Term
		if r.confirmed || !due {
			continue
		}
		kind := MsgPropose
		if r.command.readOnly() {
			kind = MsgReadIndex
		} else if sent && n.Mode.has(RetryWithNewID) {
			n.delist(r)
			n.enlist(r)
		}
		r.sentTerm, r.sendAt = n.Term, n.now+resendInterval
		n.send(n.leader, Message{Kind: kind, Request: Proposal{
			ID: RequestID{n.origin, r.seq}, Floor: n.requests[0].seq, Command: r.command,
		}})
	}
}

func (n *Node) onResult(m Message) {
	if r := n.findRequest(m.Request.ID); r != nil && !r.command.readOnly() {
		n.finish(r, m.Result)
	}
}

func (n *Node) expireRequests() {
	for _, r := range n.openRequests() {
		switch {
		case n.now < r.deadline:
		case r.command.readOnly() || r.sentTerm == 0 || n.Mode.has(TimeoutIsFailure):
			n.finish(r, replyUnavailable)
		default:
			n.finish(r, replyUnknown)
		}
	}
}
