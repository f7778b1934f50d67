package main

import "encoding/json"

// A RequestID identifies a request across retries.
type RequestID struct {
	Origin string // the server process that the client talks to
	Seq    uint64
}

// A Proposal is a command on its way into the log. An empty one does nothing.
type Proposal struct {
	ID      RequestID
	Floor   uint64 // the oldest request for which the origin still waits
	Command Command
}

// An Entry is a proposal with its place in the log.
type Entry struct {
	Index, Term uint64
	Proposal
}

// A Snapshot is the state after the entry with this index and term.
type Snapshot struct {
	Index, Term uint64
	State       json.RawMessage
}

// A Kind is the type of a message.
type Kind string

// Raft's messages, which carry a term.
const (
	MsgPreVote        Kind = "pre-vote"
	MsgPreVoteReply   Kind = "pre-vote-reply"
	MsgVote           Kind = "vote"
	MsgVoteReply      Kind = "vote-reply"
	MsgHeartbeat      Kind = "heartbeat"
	MsgHeartbeatReply Kind = "heartbeat-reply"
	MsgAppend         Kind = "append"
	MsgSnapshot       Kind = "snapshot"
	MsgAppendReply    Kind = "append-reply"
)

// Messages that carry requests to the leader, and its answers back.
const (
	MsgPropose        Kind = "propose"
	MsgResult         Kind = "result"
	MsgReadIndex      Kind = "read-index"
	MsgReadIndexReply Kind = "read-index-reply"
)

// A Message passes between nodes. It may be lost, delayed or reordered.
type Message struct {
	Kind     Kind
	From, To string
	Term     uint64 `json:",omitempty"`
	OK       bool   `json:",omitempty"`

	// Index and LogTerm name the sender's last entry in a request for a vote,
	// and the entry before Entries in an append. In replies, Index is the
	// index that was matched or rejected, or the index to read at.
	Index   uint64 `json:",omitempty"`
	LogTerm uint64 `json:",omitempty"`
	Hint    uint64 `json:",omitempty"` // where to resume after a rejection
	Commit  uint64 `json:",omitempty"`
	Round   uint64 `json:",omitempty"` // pairs a heartbeat with its reply

	Entries  []Entry   `json:",omitempty"`
	Snapshot *Snapshot `json:",omitempty"`
	Request  Proposal
	Result   string `json:",omitempty"`
}
