package main

import (
	"encoding/json"
	"sort"
)

const (
	accounts       = 8
	openingBalance = 100
)

// State is the replicated state machine.
type State struct {
	Registers map[string]string
	Sets      map[string]map[int64]bool
	Counters  map[string]int64
	Queues    map[string][]string
	Locks     map[string]Lock
	LastToken int64
	Balances  [accounts]int64
	Origins   map[string]*Origin

	mode Mode
}

// A Lock is a lock that is held. Tokens increase with every grant.
type Lock struct {
	Holder string
	Token  int64
}

// An Origin remembers the results of one server process's recent requests, so
// that a request that reaches the log twice takes effect once.
type Origin struct {
	Floor   uint64 // the process no longer waits for any request below this
	Results map[uint64]string
}

func newState(mode Mode) *State {
	s := &State{
		Registers: map[string]string{},
		Sets:      map[string]map[int64]bool{},
		Counters:  map[string]int64{},
		Queues:    map[string][]string{},
		Locks:     map[string]Lock{},
		Origins:   map[string]*Origin{},
		mode:      mode,
	}
	for i := range s.Balances {
		s.Balances[i] = openingBalance
	}
	return s
}

// apply executes a committed proposal, unless it is a duplicate.
func (s *State) apply(p Proposal) string {
	if len(p.Command) == 0 {
		return replyOK
	}
	if p.ID.Origin == "" {
		return s.update(p.Command)
	}
	o := s.Origins[p.ID.Origin]
	if o == nil {
		o = &Origin{Results: map[uint64]string{}}
		s.Origins[p.ID.Origin] = o
	}
	if p.ID.Seq < o.Floor {
		return replyOK // a leftover: nobody is waiting for this reply
	}
	result, seen := o.Results[p.ID.Seq]
	if !seen {
		result = s.update(p.Command)
		o.Results[p.ID.Seq] = result
	}
	if p.Floor > o.Floor {
		o.Floor = p.Floor
		for seq := range o.Results {
			if seq < o.Floor {
				delete(o.Results, seq)
			}
		}
	}
	return result
}

func (s *State) update(c Command) string {
	key := c[1]
	switch c[0] {
	case "SET":
		s.Registers[key] = c[2]
	case "CAS":
		if v, ok := s.Registers[key]; !ok || v != c[2] {
			return replyMismatch
		}
		s.Registers[key] = c[3]
	case "DEL":
		delete(s.Registers, key)
	case "SADD":
		if s.Sets[key] == nil {
			s.Sets[key] = map[int64]bool{}
		}
		s.Sets[key][c.number(2)] = true
	case "SREM":
		delete(s.Sets[key], c.number(2))
	case "INCR":
		s.Counters[key] += c.number(2)
	case "PUSH":
		s.Queues[key] = append(s.Queues[key], c[2])
	case "POP":
		q := s.Queues[key]
		if len(q) == 0 {
			return replyNil
		}
		s.Queues[key] = q[1:]
		return replyValue(q[0])
	case "LOCK":
		if _, held := s.Locks[key]; held {
			return replyLocked
		}
		s.LastToken++
		s.Locks[key] = Lock{Holder: c[2], Token: s.LastToken}
		return replyValue(itoa(s.LastToken))
	case "UNLOCK", "EXPIRE":
		lock, held := s.Locks[key]
		owner := lock.Token == c.number(2)
		if s.mode.has(UnlockIgnoresToken) && c[0] == "UNLOCK" {
			owner = true
		}
		if !held || !owner {
			return replyNotHolder
		}
		delete(s.Locks, key)
	case "TRANSFER":
		if !s.debit(c.number(1), c.number(3)) {
			return replyInsufficient
		}
		s.Balances[c.number(2)] += c.number(3)
	case "DEBIT":
		if !s.debit(c.number(1), c.number(2)) {
			return replyInsufficient
		}
	case "CREDIT":
		s.Balances[c.number(1)] += c.number(2)
	}
	return replyOK
}

func (s *State) debit(account, amount int64) bool {
	if s.Balances[account] < amount {
		return false
	}
	s.Balances[account] -= amount
	return true
}

// query answers a read-only command.
func (s *State) query(c Command) string {
	switch c[0] {
	case "GET":
		if v, ok := s.Registers[c[1]]; ok {
			return replyValue(v)
		}
		return replyNil
	case "SMEMBERS":
		members := []int64{}
		for m := range s.Sets[c[1]] {
			members = append(members, m)
		}
		sort.Slice(members, func(i, j int) bool { return members[i] < members[j] })
		return replyValue(string(mustJSON(members)))
	case "COUNT":
		return replyValue(itoa(s.Counters[c[1]]))
	case "BALANCES":
		return replyValue(string(mustJSON(s.Balances)))
	}
	return replyBadRequest
}

func (s *State) encode() []byte {
	saved := *s
	if s.mode.has(SnapshotOmitsLocks) {
		saved.Locks, saved.LastToken = map[string]Lock{}, 0
	}
	return mustJSON(saved)
}

// restore replaces the state with an encoded one.
func (s *State) restore(data []byte) error {
	if !s.mode.has(SnapshotMerged) {
		*s = *newState(s.mode)
	}
	return json.Unmarshal(data, s)
}

func mustJSON(v any) []byte {
	data, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return data
}
