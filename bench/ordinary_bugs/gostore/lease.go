package main

import "time"

// A lease says when this node considers a lock expired. Each node counts from
// the moment it first sees the grant, on its own monotonic clock. A restart or
// a failover can therefore lengthen a lease, but never shorten it.
type lease struct {
	token     int64
	expiresAt time.Duration
}

func (n *Node) expireLeases() {
	for key := range n.leases {
		if _, held := n.state.Locks[key]; !held {
			delete(n.leases, key)
		}
	}
	for key, lock := range n.state.Locks {
		switch l := n.leases[key]; {
		case l.token != lock.Token:
			n.leases[key] = lease{lock.Token, n.now + leaseTime}
		case n.role == leader && n.now >= l.expiresAt:
			n.appendEntry(Proposal{Command: Command{"EXPIRE", key, itoa(lock.Token)}})
			n.leases[key] = lease{lock.Token, n.now + resendInterval}
		}
	}
}
