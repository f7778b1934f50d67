//! Applying chosen slots, catching up, and compacting the log.

use super::Node;
use crate::command::{Ballot, Command, Entry, NodeId, Op, Outcome, Slot, CHOSEN};
use crate::machine::Machine;
use crate::message::Message;
use crate::mode::Mode;
use crate::storage::Record;

const SNAPSHOT_SLOTS: u64 = 200;
/// Slots kept in memory behind a snapshot, for peers that are a little behind.
const RETAINED_SLOTS: u64 = 50;
const FETCH_MS: u64 = 200;

impl Node {
    /// The leader of `ballot` has applied up to `commit`. Only the entries that
    /// this same leader sent are sure to hold the chosen values.
    pub(super) fn learn_commit(&mut self, leader: NodeId, ballot: Ballot, commit: Slot) {
        let open = self.log.range_mut(self.machine.applied + 1..);
        for (_, entry) in open.take_while(|(slot, _)| **slot <= commit) {
            if entry.ballot == ballot || self.mode.has(Mode::CommitIgnoresBallot) {
                entry.ballot = CHOSEN;
            }
        }
        self.apply_chosen();
        if self.machine.applied < commit && self.now >= self.fetch_at {
            self.fetch_at = self.now + FETCH_MS;
            self.send(
                leader,
                Message::Fetch {
                    applied: self.machine.applied,
                },
            );
        }
    }

    pub(super) fn apply_chosen(&mut self) {
        let before = self.machine.applied;
        while let Some(Entry {
            ballot: CHOSEN,
            command,
        }) = self.log.get(&(self.machine.applied + 1))
        {
            self.apply(command.clone());
        }
        if self.machine.applied > before {
            self.storage.append(Record::Commit {
                slot: self.machine.applied,
            });
        }
        let (interval, retained) = if self.mode.has(Mode::ConstantSnapshots) {
            (10, 0)
        } else {
            (SNAPSHOT_SLOTS, RETAINED_SLOTS)
        };
        if self.machine.applied >= self.snapshot_slot + interval {
            self.compact(retained);
        }
    }

    fn apply(&mut self, command: Command) {
        let repeated = command
            .id
            .is_some_and(|id| self.machine.result_of(id).is_some());
        let Some(outcome) = self.machine.apply(&command, self.mode) else {
            self.waiters.remove(&self.machine.applied);
            return;
        };
        if let (Op::Debit { to, amount, .. }, Outcome::Done, false) =
            (command.op, &outcome, repeated)
        {
            self.propose(Command::internal(&command.key, Op::Credit { to, amount }));
        }
        // Another leader may have filled the slot with another command.
        if let Some(id) = self.waiters.remove(&self.machine.applied) {
            if command.id == Some(id) || self.mode.has(Mode::ReplyBySlot) {
                self.reply(id, outcome);
            }
        }
    }

    fn compact(&mut self, retained: u64) {
        let applied = self.machine.applied;
        let mut records = vec![
            Record::Boot { boot: self.boot },
            Record::Promise {
                ballot: self.promised,
            },
        ];
        if !self.mode.has(Mode::CompactionDropsTail) {
            let tail = self.entries_after(applied);
            records.extend(tail.map(|(slot, entry)| Record::Entry { slot, entry }));
        }
        self.storage
            .compact(&self.machine.snapshot(self.mode), &records);
        self.snapshot_slot = applied;
        self.compacted = self.compacted.max(applied.saturating_sub(retained));
        self.log = self.log.split_off(&(self.compacted + 1));
        self.waiters = self.waiters.split_off(&(applied + 1));
    }

    pub(super) fn on_fetch(&mut self, from: NodeId, applied: Slot) {
        let message = if applied < self.compacted {
            Message::Snapshot {
                snapshot: self.machine.snapshot(self.mode),
            }
        } else {
            let chosen = self
                .entries_after(applied)
                .take_while(|(_, entry)| entry.ballot == CHOSEN);
            Message::Learn {
                entries: chosen.collect(),
            }
        };
        self.send(from, message);
    }

    // A leader learns only from its own proposals. Otherwise its commit point
    // could cover a slot in which it had proposed a value that lost.

    pub(super) fn on_learn(&mut self, entries: Vec<(Slot, Entry)>) {
        if !self.is_leader() {
            entries
                .into_iter()
                .for_each(|(slot, entry)| self.store(slot, entry));
            self.apply_chosen();
        }
    }

    pub(super) fn install(&mut self, snapshot: Machine) {
        if !self.is_leader() && snapshot.applied > self.machine.applied {
            self.machine.restore(snapshot, self.mode);
            self.compact(0);
            self.apply_chosen();
        }
    }
}
