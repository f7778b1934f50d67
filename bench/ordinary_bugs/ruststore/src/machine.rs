//! The replicated state machine: the data types and the table of past results.

use crate::command::{Command, NodeId, Op, Outcome, RequestId, Slot};
use crate::mode::{Mode, Modes};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub const ACCOUNTS: usize = 8;
const OPENING_BALANCES: [i64; ACCOUNTS] = [100; ACCOUNTS];

wire_struct! {
    Lock { owner: String, token: u64, lease_ms: u64 }
}

wire_struct! {
    /// The results that one run of one node may still ask for again.
    #[derive(Default)]
    Results { floor: u64, outcomes: BTreeMap<u64, Outcome> }
}

wire_struct! {
    #[derive(Default)]
    Machine {
        applied: Slot,
        registers: BTreeMap<String, String>,
        sets: BTreeMap<String, BTreeSet<String>>,
        counters: BTreeMap<String, i64>,
        queues: BTreeMap<String, VecDeque<String>>,
        locks: BTreeMap<String, Lock>,
        last_token: u64,
        banks: BTreeMap<String, Vec<i64>>,
        results: BTreeMap<(NodeId, u64), Results>,
    }
}

pub fn rejected(reason: &str) -> Outcome {
    Outcome::Rejected {
        reason: reason.into(),
    }
}

impl Machine {
    /// Applies the next slot. Returns nothing if nobody waits for the result.
    pub fn apply(&mut self, command: &Command, mode: Modes) -> Option<Outcome> {
        self.applied += 1;
        let Some(id) = command.id else {
            return Some(self.execute(&command.key, &command.op, mode));
        };
        let results = self.results.entry((id.origin, id.boot)).or_default();
        results.floor = results.floor.max(command.floor);
        results.outcomes = results.outcomes.split_off(&results.floor);
        if id.sequence < results.floor {
            return None;
        }
        if let Some(outcome) = self.result_of(id) {
            return Some(outcome.clone());
        }
        let outcome = self.execute(&command.key, &command.op, mode);
        let results = self.results.entry((id.origin, id.boot)).or_default();
        results.outcomes.insert(id.sequence, outcome.clone());
        Some(outcome)
    }

    pub fn result_of(&self, id: RequestId) -> Option<&Outcome> {
        self.results
            .get(&(id.origin, id.boot))?
            .outcomes
            .get(&id.sequence)
    }

    pub fn read(&self, key: &str, op: &Op) -> Outcome {
        match op {
            Op::Read => Outcome::Value {
                value: self.registers.get(key).cloned(),
            },
            Op::SetRead => Outcome::Items {
                items: self.sets.get(key).into_iter().flatten().cloned().collect(),
            },
            Op::CounterRead => Outcome::Count {
                count: *self.counters.get(key).unwrap_or(&0),
            },
            Op::Balances => Outcome::Balances {
                balances: self
                    .banks
                    .get(key)
                    .cloned()
                    .unwrap_or(OPENING_BALANCES.into()),
            },
            _ => unreachable!("{op:?} is not a read"),
        }
    }

    fn execute(&mut self, key: &str, op: &Op, mode: Modes) -> Outcome {
        match op.clone() {
            Op::Read | Op::SetRead | Op::CounterRead | Op::Balances => return self.read(key, op),
            Op::Noop => {}
            Op::Cas { from, .. } if self.registers.get(key) != from.as_ref() => {
                return rejected("mismatch");
            }
            Op::Write { value } | Op::Cas { to: value, .. } => {
                self.registers.insert(key.into(), value);
            }
            Op::Delete => {
                self.registers.remove(key);
            }
            Op::SetAdd { value } => {
                self.sets.entry(key.into()).or_default().insert(value);
            }
            Op::CounterAdd { amount } => {
                let count = self.counters.entry(key.into()).or_default();
                match count.checked_add(amount) {
                    Some(sum) => *count = sum,
                    None => return rejected("overflow"),
                }
            }
            Op::Enqueue { value } => self.queues.entry(key.into()).or_default().push_back(value),
            Op::Dequeue => {
                let value = self.queues.get_mut(key).and_then(VecDeque::pop_front);
                if self.queues.get(key).is_some_and(VecDeque::is_empty) {
                    self.queues.remove(key);
                }
                return Outcome::Value { value };
            }
            Op::Acquire { .. } if self.locks.contains_key(key) => return rejected("held"),
            Op::Acquire { owner, lease_ms } => {
                self.last_token += if mode.has(Mode::SparseTokens) {
                    1 + self.applied * 7919 % 10_000
                } else {
                    1
                };
                let token = self.last_token;
                self.locks.insert(
                    key.into(),
                    Lock {
                        owner,
                        token,
                        lease_ms,
                    },
                );
                return Outcome::Granted { token };
            }
            Op::Release { owner, token } => {
                return self.unlock(key, |lock| {
                    lock.owner == owner && token.is_none_or(|token| token == lock.token)
                });
            }
            Op::Expire { token } => return self.unlock(key, |lock| lock.token == token),
            Op::Transfer { from, amount, .. } | Op::Debit { from, amount, .. }
                if self.bank(key)[from] < amount =>
            {
                return rejected("insufficient-funds");
            }
            Op::Transfer { from, to, amount } => {
                self.bank(key)[from] -= amount;
                self.bank(key)[to] += amount;
            }
            Op::Debit { from, amount, .. } => self.bank(key)[from] -= amount,
            Op::Credit { to, amount } => self.bank(key)[to] += amount,
        }
        Outcome::Done
    }

    fn unlock(&mut self, key: &str, allowed: impl Fn(&Lock) -> bool) -> Outcome {
        if !self.locks.get(key).is_some_and(allowed) {
            return rejected("not-holder");
        }
        self.locks.remove(key);
        Outcome::Done
    }

    fn bank(&mut self, key: &str) -> &mut Vec<i64> {
        self.banks
            .entry(key.into())
            .or_insert(OPENING_BALANCES.into())
    }

    /// The state as it is written to disk or sent to a peer.
    pub fn snapshot(&self, mode: Modes) -> Machine {
        let mut snapshot = self.clone();
        if mode.has(Mode::SnapshotOmitsResults) {
            snapshot.results.clear();
        }
        if mode.has(Mode::TokenCounterLost) {
            snapshot.last_token = self
                .locks
                .values()
                .map(|lock| lock.token)
                .max()
                .unwrap_or(0);
        }
        snapshot
    }

    pub fn restore(&mut self, snapshot: Machine, mode: Modes) {
        let old = std::mem::replace(self, snapshot);
        if mode.has(Mode::SnapshotMerged) {
            keep_missing(&mut self.registers, old.registers);
            keep_missing(&mut self.queues, old.queues);
            keep_missing(&mut self.locks, old.locks);
        }
    }
}

fn keep_missing<V>(new: &mut BTreeMap<String, V>, old: BTreeMap<String, V>) {
    for (key, value) in old {
        new.entry(key).or_insert(value);
    }
}
