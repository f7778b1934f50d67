package main

import "time"

// An election has two rounds. The probe changes nothing, so a node that is cut
// off cannot disturb the others. It also discovers the epochs in use. In the
// vote, a quorum durably promises a higher epoch to a candidate whose history
// is at least as recent as their own.

func (n *Node) becomeLooking() {
	n.role, n.lead, n.votes = looking, nil, nil
	n.resetDeadline()
}

// resetDeadline backs off after failed candidacies, for slow links and disks.
func (n *Node) resetDeadline() {
	timeout := electionTimeout
	for i := 1; i < n.campaigns && i <= 2; i++ {
		timeout *= 2
	}
	n.deadline = n.Now() + timeout + n.jitter(timeout)
}

func (n *Node) jitter(limit time.Duration) time.Duration {
	return time.Duration(n.Rand.Int63n(int64(limit)))
}

func (n *Node) probe() {
	n.becomeLooking()
	n.votes = map[string]bool{n.ID: true}
	n.maxEpoch = n.store.Accepted
	n.broadcast(Message{Kind: msgProbe, Current: n.store.Current, Last: n.store.last()})
}

func (n *Node) campaign() {
	n.store.promise(n.maxEpoch + 1)
	n.role = candidate
	n.votes = map[string]bool{n.ID: true}
	n.campaigns++
	n.resetDeadline()
	n.broadcast(Message{Kind: msgVote, Current: n.store.Current, Last: n.store.last()})
}

// upToDate reports whether the sender's history is at least as recent as ours.
func (n *Node) upToDate(m Message) bool {
	if m.Current != n.store.Current {
		return m.Current > n.store.Current
	}
	return m.Last >= n.store.last() || n.Mode == voteByEpoch
}

func (n *Node) hasLeader() bool {
	return n.role == leader || (n.role == follower && n.Now()-n.follow.heard < electionTimeout)
}

func (n *Node) stepElection(m Message) {
	switch m.Kind {
	case msgProbe:
		if !n.hasLeader() && n.upToDate(m) {
			n.send(m.From, Message{Kind: msgProbeOK})
		}
	case msgProbeOK:
		if n.role == looking && n.votes != nil {
			if m.Epoch > n.maxEpoch {
				n.maxEpoch = m.Epoch
			}
			if n.votes[m.From] = true; len(n.votes) >= n.quorum() {
				n.campaign()
			}
		}
	case msgVote:
		if m.Epoch > n.store.Accepted && n.upToDate(m) {
			n.store.promise(m.Epoch)
			n.becomeLooking()
			n.send(m.From, Message{Kind: msgVoteOK})
		}
	case msgVoteOK:
		if n.role == candidate && m.Epoch == n.store.Accepted {
			if n.votes[m.From] = true; len(n.votes) >= n.quorum() {
				n.becomeLeader()
			}
		}
	case msgStale:
		if n.role == leader && m.Epoch > n.store.Accepted {
			n.resign("a later epoch exists")
			n.store.promise(m.Epoch)
		}
	case msgResign:
		if n.role == follower && m.Epoch == n.store.Accepted {
			n.becomeLooking()
			n.deadline = n.Now() + n.jitter(electionTimeout/2)
		}
	}
}
