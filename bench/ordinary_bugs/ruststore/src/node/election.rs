//! Failure detection and phase one of Paxos.

use super::{leader::Leader, Node, Role};
use crate::command::{Ballot, Command, Entry, NodeId, Op, Slot};
use crate::machine::Machine;
use crate::message::Message;
use crate::mode::Mode;
use std::collections::{BTreeMap, BTreeSet};

const ELECTION_MS: u64 = 600;
const ELECTION_JITTER_MS: u64 = 400;
/// A node that heard from a leader this recently does not help to replace it.
const LOYALTY_MS: u64 = 400;

impl Node {
    pub(super) fn postpone_election(&mut self) {
        self.election_at = self.now + ELECTION_MS + self.rng.below(ELECTION_JITTER_MS);
    }

    pub(super) fn step_down(&mut self) {
        self.role = Role::Follower;
        self.leader = None;
        self.postpone_election();
    }

    pub(super) fn tick_election(&mut self) {
        if !self.is_leader() && self.now >= self.election_at {
            self.step_down();
            self.role = Role::Probing(BTreeSet::new());
            self.broadcast(Message::Probe);
        }
    }

    pub(super) fn on_probe(&mut self, from: NodeId) {
        if !self.is_leader() && self.now >= self.heard_at + LOYALTY_MS {
            self.send(
                from,
                Message::ProbeOk {
                    promised: self.promised,
                },
            );
        }
    }

    pub(super) fn on_probe_ok(&mut self, from: NodeId, promised: Ballot) {
        let Role::Probing(supporters) = &mut self.role else {
            return;
        };
        supporters.insert(from);
        if supporters.len() >= self.peers_needed() {
            self.promise(promised);
            self.campaign();
        }
    }

    /// Starts phase one with a new ballot.
    pub fn campaign(&mut self) {
        let ballot = (((self.promised >> 8) + 1) << 8) | self.id as Ballot;
        self.promise(ballot);
        self.role = Role::Candidate(BTreeMap::new());
        self.broadcast(Message::Prepare {
            ballot,
            applied: self.machine.applied,
        });
    }

    pub(super) fn on_promise(
        &mut self,
        from: NodeId,
        ballot: Ballot,
        snapshot: Option<Machine>,
        entries: Vec<(Slot, Entry)>,
    ) {
        if let Some(snapshot) = snapshot {
            self.install(snapshot);
        }
        let needed = self.peers_needed();
        let Role::Candidate(promises) = &mut self.role else {
            return;
        };
        if ballot == self.promised {
            promises.insert(from, entries);
            if promises.len() >= needed {
                let reported = std::mem::take(promises).into_values().flatten().collect();
                self.take_office(reported);
            }
        }
    }

    /// Proposes again the highest-ballot value of each open slot, and fills the holes.
    fn take_office(&mut self, reported: Vec<(Slot, Entry)>) {
        let applied = self.machine.applied;
        let mut open: BTreeMap<Slot, Entry> = self.entries_after(applied).collect();
        for (slot, entry) in reported {
            let outranks =
                |old: &Entry| entry.ballot > old.ballot && !self.mode.has(Mode::OwnValueWins);
            if open.get(&slot).is_none_or(outranks) {
                open.insert(slot, entry);
            }
        }
        let inherited = open.keys().last().copied().unwrap_or(0);
        self.role = Role::Leader(Leader::new(self.now, applied, inherited));
        self.leader = Some(self.promised);
        for slot in applied + 1..=inherited {
            let command = open.remove(&slot).map(|entry| entry.command);
            self.propose(command.unwrap_or(Command::internal("", Op::Noop)));
        }
    }
}
