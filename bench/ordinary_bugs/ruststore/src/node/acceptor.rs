//! The Paxos acceptor: promises and per-slot accepts.

use super::{Node, Role};
use crate::command::{Ballot, Command, Entry, NodeId, Slot, CHOSEN};
use crate::message::Message;
use crate::mode::Mode;
use crate::storage::Record;

impl Node {
    /// Raises the promise, which ends whatever role rested on the old one.
    pub(super) fn promise(&mut self, ballot: Ballot) {
        if ballot > self.promised {
            self.promised = ballot;
            self.storage.append(Record::Promise { ballot });
            self.step_down();
        }
    }

    fn admit(&mut self, from: NodeId, ballot: Ballot) -> bool {
        if ballot < self.promised {
            self.send(
                from,
                Message::Nack {
                    promised: self.promised,
                },
            );
            return false;
        }
        self.promise(ballot);
        true
    }

    fn follow(&mut self, ballot: Ballot) {
        self.role = Role::Follower;
        self.leader = Some(ballot);
        self.heard_at = self.now;
        self.postpone_election();
    }

    /// Stores an entry, unless the slot's value is already known to be chosen.
    pub(super) fn store(&mut self, slot: Slot, entry: Entry) {
        let chosen = self.log.get(&slot).is_some_and(|old| old.ballot == CHOSEN);
        if slot > self.machine.applied && !chosen {
            self.log.insert(slot, entry.clone());
            self.storage.append(Record::Entry { slot, entry });
        }
    }

    pub(super) fn entries_after(&self, slot: Slot) -> impl Iterator<Item = (Slot, Entry)> + '_ {
        self.log
            .range(slot + 1..)
            .map(|(slot, entry)| (*slot, entry.clone()))
    }

    pub(super) fn on_prepare(&mut self, from: NodeId, ballot: Ballot, applied: Slot) {
        if !self.admit(from, ballot) {
            return;
        }
        let behind = applied < self.compacted && !self.mode.has(Mode::PromiseOmitsSnapshot);
        let snapshot = behind.then(|| self.machine.snapshot(self.mode));
        let entries = self.entries_after(applied).collect();
        self.send(
            from,
            Message::Promise {
                ballot,
                snapshot,
                entries,
            },
        );
    }

    pub(super) fn on_accept(
        &mut self,
        from: NodeId,
        ballot: Ballot,
        commit: Slot,
        commands: Vec<(Slot, Command)>,
    ) {
        if !self.admit(from, ballot) {
            return;
        }
        self.follow(ballot);
        let slots = commands.iter().map(|(slot, _)| *slot).collect();
        for (slot, command) in commands {
            self.store(slot, Entry { ballot, command });
        }
        self.send(from, Message::Accepted { ballot, slots });
        self.learn_commit(from, ballot, commit);
    }

    pub(super) fn on_heartbeat(&mut self, from: NodeId, ballot: Ballot, commit: Slot, round: u64) {
        if self.admit(from, ballot) {
            self.follow(ballot);
            self.send(from, Message::HeartbeatOk { ballot, round });
            self.learn_commit(from, ballot, commit);
        }
    }
}
