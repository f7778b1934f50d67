package main

import "time"

// request is a client's operation at the node that received it. That node
// forwards an update to the leader, and answers when it applies the entry. For
// a read, it asks the leader for a barrier, and answers from its own state.
type request struct {
	id       RequestID
	op       Op
	done     func(Result)
	deadline time.Duration

	sentEpoch uint32 // 0 until a leader may have received it
	sentTime  time.Duration
	passed    bool // a read may be served once readAt is applied
	readAt    Zxid
}

// Submit starts an operation. It calls done exactly once, unless the node stops.
func (n *Node) Submit(op Op, done func(Result)) {
	if n.Mode == splitTransfer && op.Kind == opTransfer {
		n.submitSplit(op, done)
		return
	}
	n.seq++
	n.pending = append(n.pending, &request{
		id: RequestID{n.ID, n.store.Boot, n.seq}, op: op, done: done, deadline: n.Now() + requestTimeout,
	})
}

func (n *Node) submitSplit(op Op, done func(Result)) {
	debit, credit := op, op
	debit.Kind, credit.Kind = opDebit, opCredit
	n.Submit(debit, func(r Result) {
		if r.Outcome == OK {
			n.Submit(credit, done)
		} else {
			done(r)
		}
	})
}

// dispatchRequests sends new requests to the leader. It sends old ones again
// if the leader has changed, or if a message may have been lost.
func (n *Node) dispatchRequests() {
	to, now := n.activeLeader(), n.Now()
	if to == "" {
		return
	}
	for _, r := range n.pending {
		if r.passed || (r.sentEpoch == n.store.Accepted && (to == n.ID || now-r.sentTime < resendInterval)) {
			continue
		}
		r.sentEpoch, r.sentTime = n.store.Accepted, now
		e := Entry{ID: r.id, Floor: n.pending[0].id.Seq, Op: r.op}
		logged := !r.op.readOnly() || n.Mode == loggedReads
		switch {
		case logged && to == n.ID:
			n.propose(e)
		case logged:
			n.send(to, Message{Kind: msgForward, Entries: []Entry{e}})
		case to == n.ID:
			n.addBarrier(r.id)
		default:
			n.send(to, Message{Kind: msgBarrier, ID: r.id})
		}
	}
}

// finish answers and forgets the requests for which decide has a result.
func (n *Node) finish(decide func(*request) (Result, bool)) {
	requests := n.pending
	n.pending = nil
	var waiting []*request
	for _, r := range requests {
		if result, decided := decide(r); decided {
			r.done(result)
		} else {
			waiting = append(waiting, r)
		}
	}
	n.pending = append(waiting, n.pending...) // done may have submitted more
}

func (n *Node) entryApplied(id RequestID, result Result) {
	if id.Node != n.ID {
		return
	}
	if n.Mode == withheldAnswer && n.Rand.Intn(25) == 0 {
		result = Result{Outcome: Unknown}
	}
	n.finish(func(r *request) (Result, bool) { return result, r.id == id })
}

func (n *Node) barrierPassed(id RequestID, commit Zxid) {
	for _, r := range n.pending {
		if r.op.readOnly() && !r.passed && (r.id == id || n.Mode == sharedBarrier) {
			r.passed, r.readAt = true, commit
		}
	}
}

func (n *Node) serveReads() {
	n.finish(func(r *request) (Result, bool) {
		if !r.passed || n.applied < r.readAt {
			return Result{}, false
		}
		return n.state.execute(r.op), true
	})
}

func (n *Node) expireRequests() {
	n.finish(func(r *request) (Result, bool) {
		outcome := Unknown
		if r.sentEpoch == 0 || r.op.readOnly() || n.Mode == timeoutAsRefusal {
			outcome = Refused
		}
		return Result{Outcome: outcome}, n.Now() >= r.deadline
	})
}
