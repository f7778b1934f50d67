package main

func (n *Node) takeSnapshot() Snapshot {
	return Snapshot{Index: n.applied, Term: n.log.term(n.applied), State: n.state.encode()}
}

// compact saves a snapshot, and drops most of the entries that it covers.
func (n *Node) compact() {
	snap := n.takeSnapshot()
	n.err = n.storage.saveSnapshot(snap, n.Ballot, n.log.startAfter(snap.Index, snap.Term).entries)
	n.snapshotIndex = snap.Index
	base := snap.Index - keepEntries
	n.log = n.log.startAfter(base, n.log.term(base))
}

func (n *Node) sendSnapshot(peer string, p *progress) {
	snap := n.takeSnapshot()
	p.resendAt = n.now + snapshotResend
	if n.Mode.has(SnapshotNeverResent) {
		p.resendAt = never
	}
	n.send(peer, Message{Kind: MsgSnapshot, Term: n.Term, Snapshot: &snap})
}

func (n *Node) onSnapshot(m Message) {
	if m.Snapshot == nil || n.err != nil {
		return
	}
	snap := *m.Snapshot
	if snap.Index > n.commit {
		n.Logf("installing snapshot %d from %s", snap.Index, m.From)
		n.log = n.log.startAfter(snap.Index, snap.Term)
		if n.err = n.restore(snap); n.err == nil {
			n.err = n.storage.saveSnapshot(snap, n.Ballot, n.log.entries)
		}
	}
	n.send(m.From, Message{Kind: MsgAppendReply, Term: n.Term, OK: true, Index: snap.Index})
}

func (n *Node) restore(snap Snapshot) error {
	n.commit, n.applied, n.snapshotIndex = snap.Index, snap.Index, snap.Index
	for index := range n.waiters {
		if index <= snap.Index {
			delete(n.waiters, index)
		}
	}
	return n.state.restore(snap.State)
}
