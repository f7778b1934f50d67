package main

import (
	"encoding/json"
	"fmt"
	"math"
	"sort"
	"time"
)

// call is an operation as its client saw it. The checkers see nothing else.
type call struct {
	Op
	Result     Result
	start, end time.Duration
}

func (c *call) ok() bool      { return c.Result.Outcome == OK }
func (c *call) unknown() bool { return c.Result.Outcome == Unknown }

// number returns the result, or 0 for null. Workloads never write 0.
func (c *call) number() (v int64) {
	json.Unmarshal(c.Result.Value, &v)
	return v
}

func (c *call) list() (v []int64) {
	json.Unmarshal(c.Result.Value, &v)
	return v
}

const never = time.Duration(math.MaxInt64)

// checkRegisters searches for a linearization of each key.
func checkRegisters(history []*call) error {
	seen := map[int64]bool{}
	for _, c := range history {
		if c.Kind == opRead && c.ok() {
			seen[c.number()] = true
		}
	}
	keys := map[string][]*call{}
	for _, c := range history {
		// Clients expect only values that they have read, so an unknown write
		// that nobody read can be left out.
		if c.ok() || (c.unknown() && (c.Kind == opDelete || seen[c.Value])) {
			keys[c.Key] = append(keys[c.Key], c)
		}
	}
	for key, calls := range keys {
		if !linearize(calls, make([]byte, len(calls)), 0, map[string]bool{}) {
			return fmt.Errorf("key %s is not linearizable", key)
		}
	}
	return nil
}

func linearize(calls []*call, used []byte, value int64, tried map[string]bool) bool {
	memo := fmt.Sprint(value, " ", string(used))
	if tried[memo] {
		return false
	}
	tried[memo] = true
	limit := never
	for i, c := range calls {
		if used[i] == 0 && c.ok() && c.end < limit {
			limit = c.end
		}
	}
	if limit == never {
		return true
	}
	for i, c := range calls {
		if used[i] == 1 || c.start > limit {
			continue
		}
		next := c.Value
		switch {
		case c.Kind == opRead && c.number() == value:
			next = value
		case c.Kind == opRead, c.Kind == opCAS && c.Old == nil && value != 0, c.Old != nil && *c.Old != value:
			continue
		}
		used[i] = 1
		if linearize(calls, used, next, tried) {
			return true
		}
		used[i] = 0
	}
	return false
}

func checkSet(history []*call) error {
	adds, visible := map[int64]*call{}, map[int64]time.Duration{}
	for _, c := range history {
		if c.Kind == opSetAdd {
			if adds[c.Value] = c; c.ok() {
				visible[c.Value] = c.end
			}
		}
	}
	for _, c := range history {
		if c.Kind != opElements || !c.ok() {
			continue
		}
		has := map[int64]bool{}
		for _, v := range c.list() {
			if add := adds[v]; add == nil || add.Result.Outcome == Refused || add.start > c.end {
				return fmt.Errorf("element %d is unexpected", v)
			}
			if at, known := visible[v]; !known || c.end < at {
				visible[v] = c.end
			}
			has[v] = true
		}
		for v, at := range visible {
			if at < c.start && !has[v] {
				return fmt.Errorf("element %d is missing at %v", v, c.start)
			}
		}
	}
	return nil
}

// checkGrowth checks reads of a number that the adds increase.
func checkGrowth(adds, reads []*call, value func(*call) int64) error {
	values := make([]int64, len(reads))
	for i, r := range reads {
		values[i] = value(r)
		var low, high int64
		for _, a := range adds {
			if a.ok() && a.end < r.start {
				low += a.Value
			}
			if (a.ok() || a.unknown()) && a.start <= r.end {
				high += a.Value
			}
		}
		for j, earlier := range reads[:i] {
			if earlier.end < r.start && values[j] > low {
				low = values[j]
			}
		}
		if values[i] < low || values[i] > high {
			return fmt.Errorf("read %d at %v, outside %d..%d", values[i], r.start, low, high)
		}
	}
	return nil
}

func filter(history []*call, keep func(*call) bool) (calls []*call) {
	for _, c := range history {
		if keep(c) {
			calls = append(calls, c)
		}
	}
	return calls
}

func successful(history []*call, kind opKind) []*call {
	return filter(history, func(c *call) bool { return c.Kind == kind && c.ok() })
}

func checkCounter(history []*call) error {
	adds := filter(history, func(c *call) bool { return c.Kind == opIncrement })
	return checkGrowth(adds, successful(history, opCount), (*call).number)
}

// checkBank relies on money moving only from even to odd accounts.
func checkBank(history []*call) error {
	reads, balances := successful(history, opBalances), map[*call][]int64{}
	for _, r := range reads {
		var total int64
		balances[r] = r.list()
		for _, balance := range balances[r] {
			total += balance
		}
		if total != numAccounts*initialBalance {
			return fmt.Errorf("the total is %d at %v", total, r.start)
		}
	}
	for account := 1; account < numAccounts; account += 2 {
		adds := filter(history, func(c *call) bool { return c.Kind == opTransfer && c.To == account })
		if err := checkGrowth(adds, reads, func(r *call) int64 { return balances[r][account] - initialBalance }); err != nil {
			return fmt.Errorf("account %d: %w", account, err)
		}
	}
	return nil
}

// checkQueue expects a history that ends with an empty queue.
func checkQueue(history []*call) error {
	enqueues, taken, missing := map[int64]*call{}, map[int64]bool{}, 0
	for _, c := range history {
		if c.Kind == opEnqueue {
			enqueues[c.Value] = c
		} else if c.unknown() {
			missing--
		}
	}
	for _, c := range successful(history, opDequeue) {
		v := c.number()
		if v == 0 {
			continue
		}
		if e := enqueues[v]; e == nil || e.Result.Outcome == Refused {
			return fmt.Errorf("dequeued %d, which was not enqueued", v)
		}
		if taken[v] {
			return fmt.Errorf("dequeued %d twice", v)
		}
		taken[v] = true
	}
	for v, e := range enqueues {
		if e.ok() && !taken[v] {
			missing++
		}
	}
	if missing > 0 {
		return fmt.Errorf("at least %d values were lost", missing)
	}
	return nil
}

func checkLock(history []*call) error {
	grants := successful(history, opAcquire)
	sort.SliceStable(grants, func(i, j int) bool { return grants[i].end < grants[j].end })
	for i, a := range grants {
		until := a.start + time.Duration(a.TTL)*ms
		for _, c := range history {
			if c.Kind == opRelease && c.Token == a.number() && c.start >= a.end && c.start < until {
				until = c.start
			}
		}
		for _, b := range grants[i+1:] {
			if b.end < until && b.end < b.start+time.Duration(b.TTL)*ms {
				return fmt.Errorf("two holders at %v", b.end)
			}
			if a.end < b.start && b.number() <= a.number() {
				return fmt.Errorf("token %d follows token %d", b.number(), a.number())
			}
		}
	}
	return nil
}
