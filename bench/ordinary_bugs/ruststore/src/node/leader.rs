//! The leader: phase two of Paxos, heartbeats, confirmed reads and lease expiry.

use super::{Node, Role};
use crate::command::{Ballot, Command, Entry, NodeId, Op, Slot, CHOSEN};
use crate::machine::rejected;
use crate::message::Message;
use crate::mode::Mode;
use std::collections::{BTreeMap, BTreeSet};

const HEARTBEAT_MS: u64 = 100;
const RESEND_MS: u64 = 200;
/// A leader resigns when a majority has ignored this many timed heartbeats.
const MAX_MISSED_BEATS: u64 = 20;
const ROTATION_MS: u64 = 3000;

#[derive(Default)]
struct Proposal {
    accepted_by: BTreeSet<NodeId>,
    send_at: u64,
}

/// A read that waits for a heartbeat round and for the slots before it.
struct Read {
    command: Command,
    round: u64,
    barrier: Slot,
}

#[derive(Default)]
pub struct Leader {
    last_slot: Slot,
    /// The last slot that an earlier leader may have filled.
    inherited: Slot,
    proposals: BTreeMap<Slot, Proposal>,
    reads: Vec<Read>,
    round: u64,
    answered: BTreeMap<NodeId, u64>,
    /// The last round that a majority answered.
    confirmed: u64,
    beat_at: u64,
    missed_beats: u64,
    /// When each grant runs out, by lock and token. A new leader starts them afresh.
    leases: BTreeMap<(String, u64), u64>,
    handover_at: u64,
}

impl Leader {
    pub fn new(now: u64, last_slot: Slot, inherited: Slot) -> Leader {
        Leader {
            last_slot,
            inherited,
            handover_at: now + ROTATION_MS,
            ..Leader::default()
        }
    }
}

impl Node {
    pub(super) fn on_forward(&mut self, mut command: Command) {
        let (Role::Leader(leader), Some(id)) = (&mut self.role, command.id) else {
            return;
        };
        if command.op.is_read() && !self.mode.has(Mode::LoggedReads) {
            let (mut round, mut barrier) = (leader.round + 1, leader.last_slot);
            if self.mode.has(Mode::UnconfirmedRead) {
                (round, barrier) = (0, leader.inherited);
            }
            if self.mode.has(Mode::ReadBeforeRecovery) {
                barrier = self.machine.applied;
            }
            leader.reads.push(Read {
                command,
                round,
                barrier,
            });
            return self.serve_reads();
        }
        match command.op.clone() {
            Op::Cas { from, to } if self.mode.has(Mode::CasCheckedEarly) => {
                if self.machine.registers.get(&command.key) != from.as_ref() {
                    return self.reply(id, rejected("mismatch"));
                }
                command.op = Op::Write { value: to };
            }
            Op::Transfer { from, to, amount } if self.mode.has(Mode::SplitTransfer) => {
                command.op = Op::Debit { from, to, amount };
            }
            _ => {}
        }
        self.waiters.insert(leader.last_slot + 1, id);
        self.propose(command);
    }

    /// Accepts a command in the next slot. The next step sends it to the peers.
    pub(super) fn propose(&mut self, command: Command) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        leader.last_slot += 1;
        let slot = leader.last_slot;
        leader.proposals.insert(slot, Proposal::default());
        self.store(
            slot,
            Entry {
                ballot: self.promised,
                command,
            },
        );
    }

    pub(super) fn on_accepted(&mut self, from: NodeId, ballot: Ballot, slots: Vec<Slot>) {
        let needed = self.peers_needed();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if ballot != self.promised {
            return;
        }
        for slot in slots {
            let Some(proposal) = leader.proposals.get_mut(&slot) else {
                continue;
            };
            proposal.accepted_by.insert(from);
            if proposal.accepted_by.len() >= needed {
                leader.proposals.remove(&slot);
                self.log
                    .entry(slot)
                    .and_modify(|entry| entry.ballot = CHOSEN);
            }
        }
        self.apply_chosen();
        self.serve_reads();
    }

    pub(super) fn on_heartbeat_ok(&mut self, from: NodeId, ballot: Ballot, round: u64) {
        let needed = self.peers_needed();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if ballot != self.promised || round <= *leader.answered.entry(from).or_default() {
            return;
        }
        leader.answered.insert(from, round);
        let answers = leader
            .answered
            .values()
            .filter(|other| **other >= round)
            .count();
        if answers >= needed && round > leader.confirmed {
            leader.confirmed = round;
            leader.missed_beats = 0;
            self.serve_reads();
        }
    }

    fn serve_reads(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let (ready, waiting): (Vec<Read>, _) = std::mem::take(&mut leader.reads)
            .into_iter()
            .partition(|read| {
                read.round <= leader.confirmed && read.barrier <= self.machine.applied
            });
        leader.reads = waiting;
        for Read { command, .. } in ready {
            let id = command.id.expect("reads come from clients");
            self.reply(id, self.machine.read(&command.key, &command.op));
        }
    }

    pub(super) fn tick_leader(&mut self) {
        self.send_heartbeat();
        self.expire_leases();
        self.send_accepts();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if self.mode.has(Mode::RotatingLeader) && self.now >= leader.handover_at {
            leader.handover_at = self.now + ROTATION_MS;
            self.send(
                (self.id + 1) % self.nodes,
                Message::Handover {
                    ballot: self.promised,
                },
            );
        }
    }

    fn send_heartbeat(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if self.now >= leader.beat_at {
            leader.beat_at = self.now + HEARTBEAT_MS;
            leader.missed_beats += 1;
        } else if leader
            .reads
            .last()
            .is_none_or(|read| read.round <= leader.round)
        {
            return;
        }
        if leader.missed_beats > MAX_MISSED_BEATS {
            return self.step_down();
        }
        leader.round += 1;
        let (ballot, commit, round) = (self.promised, self.machine.applied, leader.round);
        self.broadcast(Message::Heartbeat {
            ballot,
            commit,
            round,
        });
    }

    fn send_accepts(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let mut commands = Vec::new();
        for (slot, proposal) in &mut leader.proposals {
            if let Some(entry) = self.log.get(slot).filter(|_| self.now >= proposal.send_at) {
                proposal.send_at = self.now + RESEND_MS;
                commands.push((*slot, entry.command.clone()));
            }
        }
        if !commands.is_empty() {
            let (ballot, commit) = (self.promised, self.machine.applied);
            self.broadcast(Message::Accept {
                ballot,
                commit,
                commands,
            });
        }
    }

    fn expire_leases(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let known = std::mem::take(&mut leader.leases);
        let mut expired = Vec::new();
        for (key, lock) in &self.machine.locks {
            let grant = (key.clone(), lock.token);
            let mut deadline = *known.get(&grant).unwrap_or(&(self.now + lock.lease_ms));
            if self.now > deadline {
                expired.push(Command::internal(key, Op::Expire { token: lock.token }));
                deadline = u64::MAX;
            }
            leader.leases.insert(grant, deadline);
        }
        expired
            .into_iter()
            .for_each(|command| self.propose(command));
    }
}
