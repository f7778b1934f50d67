//! One replica. Its owner sets the time, feeds it requests and messages, and
//! calls [`Node::step`], which releases output only once the log is durable.

mod acceptor;
mod election;
mod leader;
mod learner;
mod requests;

use crate::command::{Ballot, Entry, NodeId, Outcome, RequestId, Slot, CHOSEN};
use crate::disk::Disk;
use crate::machine::Machine;
use crate::message::Message;
use crate::mode::{Mode, Modes};
use crate::rng::Rng;
use crate::storage::{Record, Storage};
use std::collections::{BTreeMap, BTreeSet};

const GROUP_COMMIT_MS: u64 = 30;
const SYNC_TIMER_MS: u64 = 1000;

#[derive(Clone, Copy)]
pub struct Config {
    pub id: NodeId,
    pub nodes: usize,
    pub mode: Modes,
    pub seed: u64,
}

pub enum Output {
    Send { to: NodeId, message: Message },
    Answer { ticket: u64, outcome: Outcome },
}

enum Role {
    Follower,
    Probing(BTreeSet<NodeId>),
    /// The entries that each peer reported for the ballot in `promised`.
    Candidate(BTreeMap<NodeId, Vec<(Slot, Entry)>>),
    /// Leads with the ballot in `promised`.
    Leader(leader::Leader),
}

pub struct Node {
    id: NodeId,
    nodes: usize,
    mode: Modes,
    rng: Rng,
    now: u64,
    storage: Storage,
    outbox: Vec<Output>,
    flushed_at: u64,

    promised: Ballot,
    log: BTreeMap<Slot, Entry>,
    machine: Machine,
    /// The slot of the snapshot on disk.
    snapshot_slot: Slot,
    /// Slots up to this one are gone from `log`.
    compacted: Slot,
    fetch_at: u64,

    role: Role,
    /// The ballot of the leader that requests go to.
    leader: Option<Ballot>,
    heard_at: u64,
    election_at: u64,

    boot: u64,
    next_sequence: u64,
    pending: BTreeMap<u64, requests::Pending>,
    /// The requests that this node proposed, and owes a reply.
    waiters: BTreeMap<Slot, RequestId>,
}

impl Node {
    /// Recovers from the disk. `now` is monotonic, in milliseconds.
    pub fn open(config: Config, disk: Box<dyn Disk>, now: u64) -> Node {
        let (storage, machine, records) = Storage::open(disk, config.mode);
        let mut node = Node {
            id: config.id,
            nodes: config.nodes,
            mode: config.mode,
            rng: Rng(config.seed),
            now,
            storage,
            outbox: Vec::new(),
            flushed_at: now,
            promised: 0,
            log: BTreeMap::new(),
            snapshot_slot: machine.applied,
            compacted: machine.applied,
            machine,
            fetch_at: now,
            role: Role::Follower,
            leader: None,
            heard_at: now,
            election_at: now,
            boot: 0,
            next_sequence: 0,
            pending: BTreeMap::new(),
            waiters: BTreeMap::new(),
        };
        records.into_iter().for_each(|record| node.replay(record));
        if !node.mode.has(Mode::RequestIdsReused) {
            node.boot += 1;
        }
        node.storage.append(Record::Boot { boot: node.boot });
        node.storage.write();
        node.storage.sync();
        node.postpone_election();
        node
    }

    fn replay(&mut self, record: Record) {
        match record {
            Record::Boot { boot } => self.boot = boot,
            Record::Promise { .. } if self.mode.has(Mode::ForgottenPromise) => {}
            Record::Promise { ballot } => self.promised = ballot,
            Record::Entry { slot, .. } if slot <= self.machine.applied => {}
            Record::Entry { slot, entry } => {
                self.log.insert(slot, entry);
            }
            Record::Commit { slot } => {
                while self.machine.applied < slot {
                    let Some(entry) = self.log.get_mut(&(self.machine.applied + 1)) else {
                        break;
                    };
                    entry.ballot = CHOSEN;
                    self.machine.apply(&entry.command, self.mode);
                }
            }
        }
    }

    pub fn set_time(&mut self, now: u64) {
        self.now = now;
    }

    pub fn receive(&mut self, from: NodeId, message: Message) {
        use Message::*;
        match message {
            Probe => self.on_probe(from),
            ProbeOk { promised } => self.on_probe_ok(from, promised),
            Prepare { ballot, applied } => self.on_prepare(from, ballot, applied),
            Promise {
                ballot,
                snapshot,
                entries,
            } => self.on_promise(from, ballot, snapshot, entries),
            Accept {
                ballot,
                commit,
                commands,
            } => self.on_accept(from, ballot, commit, commands),
            Accepted { ballot, slots } => self.on_accepted(from, ballot, slots),
            Nack { promised } => self.promise(promised),
            Heartbeat {
                ballot,
                commit,
                round,
            } => self.on_heartbeat(from, ballot, commit, round),
            HeartbeatOk { ballot, round } => self.on_heartbeat_ok(from, ballot, round),
            Fetch { applied } => self.on_fetch(from, applied),
            Learn { entries } => self.on_learn(entries),
            Snapshot { snapshot } => self.install(snapshot),
            Forward { command } => self.on_forward(command),
            Reply { id, outcome } => self.on_reply(id, outcome),
            Handover { ballot } if ballot == self.promised => self.campaign(),
            Handover { .. } => {}
        }
    }

    /// Runs the timers, syncs the log, and returns what may now leave the node.
    pub fn step(&mut self) -> Vec<Output> {
        self.tick_election();
        self.tick_requests();
        self.tick_leader();
        let elapsed = self.now - self.flushed_at;
        if self.mode.has(Mode::SlowGroupCommit) && elapsed < GROUP_COMMIT_MS {
            return Vec::new();
        }
        self.storage.write();
        if !self.mode.has(Mode::SyncOnTimer) || elapsed >= SYNC_TIMER_MS {
            self.storage.sync();
            self.flushed_at = self.now;
        }
        std::mem::take(&mut self.outbox)
    }

    pub fn role(&self) -> &'static str {
        match self.role {
            Role::Follower => "follower",
            Role::Probing(_) | Role::Candidate(_) => "candidate",
            Role::Leader(_) => "leader",
        }
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.leader.map(|ballot| (ballot & 0xff) as NodeId)
    }

    pub fn applied(&self) -> Slot {
        self.machine.applied
    }

    fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// How many peers make a majority together with this node.
    fn peers_needed(&self) -> usize {
        self.nodes / 2
    }

    fn send(&mut self, to: NodeId, message: Message) {
        if to == self.id {
            self.receive(to, message);
        } else {
            self.outbox.push(Output::Send { to, message });
        }
    }

    fn broadcast(&mut self, message: Message) {
        for to in 0..self.nodes {
            if to != self.id {
                self.send(to, message.clone());
            }
        }
    }
}
