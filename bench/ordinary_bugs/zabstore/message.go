package main

import "encoding/json"

// Zxid orders log entries: the leader's epoch in the high half, and a counter
// that restarts with each epoch in the low half.
type Zxid uint64

func firstZxid(epoch uint32) Zxid { return Zxid(epoch)<<32 | 1 }

func maxZxid(a, b Zxid) Zxid {
	if a > b {
		return a
	}
	return b
}

// RequestID names a client request across the cluster and across restarts.
type RequestID struct {
	Node string `json:"node"`
	Boot uint64 `json:"boot"`
	Seq  uint64 `json:"seq"`
}

// Entry is one record of the replicated log.
type Entry struct {
	Zxid  Zxid      `json:"zxid"`
	ID    RequestID `json:"id"`    // zero for the leader's own entries
	Floor uint64    `json:"floor"` // ID.Node waits for no request below this Seq
	Op    Op        `json:"op"`
}

type msgKind string

const (
	msgProbe     msgKind = "probe"      // would you vote for Current and Last?
	msgProbeOK   msgKind = "probe-ok"   // yes, in an epoch above Epoch
	msgVote      msgKind = "vote"       // promise Epoch to Current and Last
	msgVoteOK    msgKind = "vote-ok"    // promised
	msgStale     msgKind = "stale"      // to a leader: I have promised the later Epoch
	msgResign    msgKind = "resign"     // the leader of Epoch has stepped down
	msgJoin      msgKind = "join"       // synchronize me, my log ends at Last
	msgSync      msgKind = "sync"       // keep the log or take Snapshot up to Prev, then add Entries
	msgPropose   msgKind = "propose"    // Entries follow Prev; without any, a heartbeat
	msgAck       msgKind = "ack"        // my log is durable up to Last, and I saw Round
	msgForward   msgKind = "forward"    // please propose Entries
	msgBarrier   msgKind = "barrier"    // what must the read ID see?
	msgBarrierOK msgKind = "barrier-ok" // everything up to Commit
)

// Message is what nodes exchange. It may be lost, delayed or reordered.
type Message struct {
	Kind     msgKind         `json:"kind"`
	From     string          `json:"from"`
	To       string          `json:"to"`
	Epoch    uint32          `json:"epoch"`
	Current  uint32          `json:"current,omitempty"`
	Last     Zxid            `json:"last,omitempty"`
	Prev     Zxid            `json:"prev,omitempty"`
	Commit   Zxid            `json:"commit,omitempty"`
	Round    uint64          `json:"round,omitempty"`
	ID       RequestID       `json:"id"`
	Entries  []Entry         `json:"entries,omitempty"`
	Snapshot json.RawMessage `json:"snapshot,omitempty"`
}
