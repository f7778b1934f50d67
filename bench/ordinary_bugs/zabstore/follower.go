package main

import "time"

type following struct {
	leader    string
	synced    bool // the log is a prefix of the leader's, and proposals continue it
	heard     time.Duration
	joinEpoch uint32 // the latest request for synchronization
	joinTime  time.Duration
}

func (n *Node) stepFollower(m Message) {
	if m.Epoch < n.store.Accepted {
		n.send(m.From, Message{Kind: msgStale})
		return
	}
	if n.role != follower || m.Epoch > n.store.Accepted {
		n.store.promise(m.Epoch)
		n.role, n.lead, n.votes, n.campaigns = follower, nil, nil, 0
		n.follow.leader, n.follow.synced = m.From, false
		n.Logf("following %s in epoch %d", m.From, m.Epoch)
	}
	if m.Kind == msgSync {
		n.synchronize(m)
	}
	if m.Prev > n.store.last() && n.Mode != diffSkipsPending {
		n.follow.synced = false // a proposal was lost
	}
	if n.follow.synced {
		n.store.append(m.Entries...)
		n.store.adopt(m.Epoch)
		n.commit(m.Commit)
		n.send(m.From, Message{Kind: msgAck, Last: n.store.last(), Round: m.Round})
	} else {
		n.join()
	}
	n.follow.heard = n.Now()
	n.resetDeadline()
}

// join asks the leader for synchronization, and repeats that at intervals.
func (n *Node) join() {
	f := &n.follow
	if f.joinEpoch == n.store.Accepted && (n.Now()-f.joinTime < resendInterval || n.Mode == syncOnce) {
		return
	}
	f.joinEpoch, f.joinTime = n.store.Accepted, n.Now()
	n.send(f.leader, Message{Kind: msgJoin, Last: n.store.last()})
}

// synchronize makes the log a prefix of the leader's that reaches m.Prev.
func (n *Node) synchronize(m Message) {
	switch {
	case m.Snapshot != nil && m.Prev > n.store.last():
		check(n.state.restore(m.Snapshot))
		n.store.saveSnapshot(m.Prev, m.Snapshot, 0)
		n.applied, n.unsaved = m.Prev, 0
		n.Logf("installed a snapshot at %#x", m.Prev)
	case n.store.Current == m.Epoch:
		// The log came from this leader. A late message must not remove
		// entries that were acknowledged since it was sent.
	case n.Mode != noTruncation:
		n.store.truncate(m.Prev)
	}
	n.follow.synced = true
}
