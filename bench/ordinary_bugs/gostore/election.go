package main

import "time"

// termLimit is how long a leader serves in the mode TermLimits.
const termLimit = 4 * time.Second

func (n *Node) resetElectionTimer() {
	timeout := electionTimeout
	if n.Mode.has(PatientElections) {
		timeout = 2 * time.Second
	}
	n.electionAt = n.now + timeout + time.Duration(n.rand.Int63n(int64(timeout)))
}

func (n *Node) setBallot(term uint64, vote string) {
	n.Ballot, n.ballotChanged = Ballot{Term: term, Vote: vote}, true
	n.storage.addBallot(n.Ballot)
}

func (n *Node) enterTerm(term uint64) {
	n.setBallot(term, "")
	n.stepDown()
}

func (n *Node) stepDown() {
	if n.role == leader {
		n.Logf("no longer the leader, in term %d", n.Term)
		n.resetElectionTimer()
	}
	n.role, n.leader, n.progress, n.reads = follower, "", nil, nil
}

func (n *Node) follow(id string) {
	if n.leader != id {
		n.stepDown()
		n.leader = id
		n.Logf("following %s in term %d", id, n.Term)
	}
	n.heardAt = n.now
	n.resetElectionTimer()
}

// startPreVote asks whether the node could win an election, so that a node
// that is cut off does not raise its term and disturb the others later.
func (n *Node) startPreVote() {
	n.role, n.leader = preCandidate, ""
	n.requestVotes(MsgPreVote, n.Term+1)
}

func (n *Node) startElection() {
	n.role = candidate
	n.setBallot(n.Term+1, n.ID)
	n.requestVotes(MsgVote, n.Term)
}

func (n *Node) requestVotes(kind Kind, term uint64) {
	n.resetElectionTimer()
	for _, peer := range n.Peers {
		n.send(peer, Message{Kind: kind, Term: term, Index: n.log.last(), LogTerm: n.log.lastTerm()})
	}
	n.votes = map[string]bool{}
	n.countVote(n.ID)
}

func (n *Node) countVote(from string) {
	n.votes[from] = true
	switch {
	case len(n.votes) < n.quorum():
	case n.role == preCandidate:
		n.startElection()
	default:
		n.becomeLeader()
	}
}

// upToDate reports whether a candidate's log is at least as recent as ours.
func (n *Node) upToDate(m Message) bool {
	if !n.Mode.has(LongestLogWins) && m.LogTerm != n.log.lastTerm() {
		return m.LogTerm > n.log.lastTerm()
	}
	return m.Index >= n.log.last()
}

func (n *Node) onPreVote(m Message) {
	hasLeader := n.role == leader || n.leader != "" && n.now < n.heardAt+electionTimeout
	reply := Message{Kind: MsgPreVoteReply, Term: n.Term}
	if m.Term > n.Term && !hasLeader && n.upToDate(m) {
		reply.OK, reply.Term = true, m.Term
	}
	n.send(m.From, reply)
}

func (n *Node) onPreVoteReply(m Message) {
	if !m.OK && m.Term > n.Term {
		n.enterTerm(m.Term)
	} else if m.OK && n.role == preCandidate && m.Term == n.Term+1 {
		n.countVote(m.From)
	}
}

func (n *Node) onVote(m Message) {
	grant := (n.Vote == "" || n.Vote == m.From) && n.upToDate(m)
	if grant {
		n.setBallot(n.Term, m.From)
		n.resetElectionTimer()
	}
	n.send(m.From, Message{Kind: MsgVoteReply, Term: n.Term, OK: grant})
}

func (n *Node) onVoteReply(m Message) {
	if m.OK && n.role == candidate {
		n.countVote(m.From)
	}
}

func (n *Node) becomeLeader() {
	n.Logf("elected leader in term %d", n.Term)
	n.role, n.leader = leader, n.ID
	n.electedAt, n.heartbeatAt, n.quorumCheckAt = n.now, n.now, n.now+quorumCheckInterval
	n.progress = map[string]*progress{}
	for _, peer := range n.Peers {
		n.progress[peer] = &progress{next: n.log.last() + 1}
	}
	// Committing an entry of this term commits all earlier entries.
	n.appendEntry(Proposal{})
}

// checkLeadership makes a leader resign if it no longer hears from a majority.
func (n *Node) checkLeadership() {
	if n.Mode.has(TermLimits) && n.now >= n.electedAt+termLimit {
		n.stepDown()
		return
	}
	if n.now < n.quorumCheckAt {
		return
	}
	n.quorumCheckAt = n.now + quorumCheckInterval
	active := 1
	for _, p := range n.progress {
		if p.active {
			active++
		}
		p.active = false
	}
	if active < n.quorum() {
		n.stepDown()
	}
}
