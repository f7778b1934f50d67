package main

import (
	"encoding/json"
	"sort"
)

const (
	numAccounts    = 8
	initialBalance = 100000
)

type opKind string

const (
	opRead      opKind = "read"
	opWrite     opKind = "write"
	opCAS       opKind = "cas"
	opDelete    opKind = "delete"
	opSetAdd    opKind = "set-add"
	opElements  opKind = "elements"
	opIncrement opKind = "increment"
	opCount     opKind = "count"
	opEnqueue   opKind = "enqueue"
	opDequeue   opKind = "dequeue"
	opTransfer  opKind = "transfer"
	opDebit     opKind = "debit"
	opCredit    opKind = "credit"
	opBalances  opKind = "balances"
	opAcquire   opKind = "acquire"
	opRelease   opKind = "release"
	opExpire    opKind = "expire"
)

// Op is an operation on the data.
type Op struct {
	Kind  opKind `json:"kind"`
	Key   string `json:"key,omitempty"`
	Value int64  `json:"value,omitempty"`
	Old   *int64 `json:"old,omitempty"`
	From  int    `json:"from,omitempty"`
	To    int    `json:"to,omitempty"`
	TTL   int64  `json:"ttl_ms,omitempty"`
	Token int64  `json:"token,omitempty"`
}

func (op Op) readOnly() bool {
	return op.Kind == opRead || op.Kind == opElements || op.Kind == opCount || op.Kind == opBalances
}

// Outcome says whether an operation took effect.
type Outcome int

const (
	OK       Outcome = iota
	Conflict         // no effect, because of the data
	Refused          // no effect, and it never will have one
	Unknown          // it may take effect, now or later
)

// Result is the answer to an Op.
type Result struct {
	Outcome Outcome         `json:"outcome,omitempty"`
	Value   json.RawMessage `json:"value,omitempty"`
}

func valueOf(v any) Result { return Result{Value: mustJSON(v)} }

func mustJSON(v any) []byte {
	data, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return data
}

// Lock remembers its latest token also while it is free.
type Lock struct {
	Held  bool  `json:"held"`
	Token int64 `json:"token"`
	TTL   int64 `json:"ttl_ms"`
}

// Data is everything that clients can see.
type Data struct {
	Registers map[string]int64   `json:"registers"`
	Sets      map[string][]int64 `json:"sets"` // sorted
	Counters  map[string]int64   `json:"counters"`
	Queues    map[string][]int64 `json:"queues"`
	Locks     map[string]Lock    `json:"locks,omitempty"`
	Balances  [numAccounts]int64 `json:"balances"`
}

// session holds the results that one node may still be waiting for, so that a
// request which it sends twice is applied once.
type session struct {
	Boot    uint64            `json:"boot"`
	Floor   uint64            `json:"floor"`
	Results map[uint64]Result `json:"results"`
}

// State is the deterministic state machine that the log drives.
type State struct {
	Data
	Sessions map[string]*session `json:"sessions"`
	mode     Mode
}

func newState(mode Mode) *State {
	s := &State{mode: mode, Sessions: map[string]*session{}, Data: Data{
		Registers: map[string]int64{},
		Sets:      map[string][]int64{},
		Counters:  map[string]int64{},
		Queues:    map[string][]int64{},
		Locks:     map[string]Lock{},
	}}
	for i := range s.Balances {
		s.Balances[i] = initialBalance
	}
	return s
}

func (s *State) encode() []byte {
	image := *s
	if s.mode == snapshotOmitsLock {
		image.Locks = nil
	}
	return mustJSON(image)
}

// restore replaces the state with an encoded one.
func (s *State) restore(image []byte) error {
	if s.mode != snapshotMerge {
		*s = *newState(s.mode)
	}
	return json.Unmarshal(image, s)
}

// apply executes a committed entry, unless it repeats an earlier one.
func (s *State) apply(e Entry) Result {
	if e.ID.Node == "" || e.Op.readOnly() || s.mode == resendTwice {
		return s.execute(e.Op)
	}
	sess := s.Sessions[e.ID.Node]
	if sess == nil || sess.Boot < e.ID.Boot {
		sess = &session{Boot: e.ID.Boot, Results: map[uint64]Result{}}
		s.Sessions[e.ID.Node] = sess
	}
	if e.ID.Boot < sess.Boot || e.ID.Seq < sess.Floor {
		return Result{} // nobody waits for this any more
	}
	result, seen := sess.Results[e.ID.Seq]
	if !seen {
		result = s.execute(e.Op)
		sess.Results[e.ID.Seq] = result
	}
	if e.Floor > sess.Floor {
		sess.Floor = e.Floor
		for seq := range sess.Results {
			if seq < sess.Floor {
				delete(sess.Results, seq)
			}
		}
	}
	return result
}

// matches reports whether a compare-and-set would succeed now.
func (s *State) matches(op Op) bool {
	v, exists := s.Registers[op.Key]
	if op.Old == nil {
		return !exists
	}
	return exists && v == *op.Old
}

func (s *State) execute(op Op) Result {
	switch op.Kind {
	case opRead:
		if v, exists := s.Registers[op.Key]; exists {
			return valueOf(v)
		}
	case opWrite:
		s.Registers[op.Key] = op.Value
	case opCAS:
		if !s.matches(op) {
			return Result{Outcome: Conflict}
		}
		s.Registers[op.Key] = op.Value
	case opDelete:
		delete(s.Registers, op.Key)
	case opSetAdd:
		s.Sets[op.Key] = insertSorted(s.Sets[op.Key], op.Value)
	case opElements:
		elements := append([]int64{}, s.Sets[op.Key]...)
		if s.mode == newestFirst {
			sort.Slice(elements, func(i, j int) bool { return elements[i] > elements[j] })
		}
		return valueOf(elements)
	case opIncrement:
		s.Counters[op.Key] += op.Value
	case opCount:
		return valueOf(s.Counters[op.Key])
	case opEnqueue:
		s.Queues[op.Key] = append(s.Queues[op.Key], op.Value)
	case opDequeue:
		return s.dequeue(op.Key)
	case opTransfer, opDebit:
		if s.Balances[op.From] < op.Value {
			return Result{Outcome: Conflict}
		}
		s.Balances[op.From] -= op.Value
		if op.Kind == opTransfer {
			s.Balances[op.To] += op.Value
		}
	case opCredit:
		s.Balances[op.To] += op.Value
	case opBalances:
		return valueOf(s.Balances)
	case opAcquire:
		lock := s.Locks[op.Key]
		if lock.Held {
			return Result{Outcome: Conflict}
		}
		s.Locks[op.Key] = Lock{Held: true, Token: lock.Token + 1, TTL: op.TTL}
		return valueOf(lock.Token + 1)
	case opRelease, opExpire:
		lock := s.Locks[op.Key]
		owner := lock.Token == op.Token || (s.mode == releaseAnyToken && op.Kind == opRelease)
		if !lock.Held || !owner {
			return Result{Outcome: Conflict}
		}
		s.Locks[op.Key] = Lock{Token: lock.Token}
	}
	return Result{}
}

func (s *State) dequeue(key string) Result {
	q := s.Queues[key]
	if len(q) == 0 {
		return Result{}
	}
	if s.mode == newestFirst {
		s.Queues[key] = q[:len(q)-1]
		return valueOf(q[len(q)-1])
	}
	s.Queues[key] = q[1:]
	return valueOf(q[0])
}

func insertSorted(set []int64, v int64) []int64 {
	i := sort.Search(len(set), func(i int) bool { return set[i] >= v })
	if i == len(set) || set[i] != v {
		set = append(set, 0)
		copy(set[i+1:], set[i:])
		set[i] = v
	}
	return set
}
