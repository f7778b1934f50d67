//! Three real nodes on a simulated clock, network and disk.

use crate::disk::SimDisk;
use ruststore::codec::{frame, unframe};
use ruststore::command::{NodeId, Op, Outcome};
use ruststore::message::Message;
use ruststore::mode::Mode;
use ruststore::node::{Config, Node, Output};
use ruststore::rng::Rng;
use std::collections::BTreeMap;

pub const ALL: [NodeId; 3] = [0, 1, 2];

/// One request as its client saw it. Without an answer, the outcome is unknown.
#[derive(Debug)]
pub struct Call {
    pub key: String,
    pub op: Op,
    pub start: u64,
    pub end: Option<u64>,
    pub outcome: Outcome,
}

enum Input {
    Peer(NodeId, Vec<u8>),
    Client(usize),
}

#[derive(Default)]
pub struct Host {
    pub node: Option<Node>,
    pub disk: SimDisk,
    pub paused: bool,
    inbox: BTreeMap<u64, Vec<Input>>,
}

pub struct Sim {
    mode: Mode,
    pub rng: Rng,
    pub now: u64,
    pub hosts: [Host; 3],
    /// Indexed by sender, then receiver.
    pub blocked: [[bool; 3]; 3],
    pub max_delay: u64,
    /// The percentage of messages lost, and also of those repeated much later.
    pub mishaps: u64,
    pub history: Vec<Call>,
}

impl Sim {
    pub fn new(mode: Mode, seed: u64) -> Sim {
        let mut sim = Sim {
            mode,
            rng: Rng(seed),
            now: 0,
            hosts: Default::default(),
            blocked: Default::default(),
            max_delay: 1,
            mishaps: 0,
            history: Vec::new(),
        };
        ALL.into_iter().for_each(|id| sim.start(id));
        sim
    }

    pub fn start(&mut self, id: NodeId) {
        let host = &mut self.hosts[id];
        if host.node.is_none() {
            let config = Config {
                id,
                nodes: 3,
                mode: self.mode.into(),
                seed: self.rng.below(u64::MAX),
            };
            host.disk.set_fuse(None);
            host.node = Some(Node::open(config, Box::new(host.disk.clone()), self.now));
        }
    }

    pub fn crash(&mut self, id: NodeId) {
        let host = &mut self.hosts[id];
        (host.node, host.paused) = (None, false);
    }

    pub fn restart(&mut self, id: NodeId) {
        self.crash(id);
        self.start(id);
    }

    pub fn cut_power(&mut self, id: NodeId) {
        self.crash(id);
        self.hosts[id].disk.lose_power(&mut self.rng);
    }

    /// Cuts the power of all nodes and brings them back.
    pub fn blackout(&mut self) {
        for id in ALL {
            self.cut_power(id);
            self.start(id);
        }
    }

    /// Cuts one node off, and heals every other link.
    pub fn isolate(&mut self, id: NodeId) {
        self.blocked = ALL.map(|from| ALL.map(|to| from == id || to == id));
    }

    pub fn heal(&mut self) {
        self.blocked = Default::default();
    }

    pub fn node(&mut self, id: NodeId) -> &mut Node {
        self.hosts[id].node.as_mut().expect("the node is down")
    }

    /// Lets this node be the first to stand for election.
    pub fn elect(&mut self, id: NodeId) {
        for _ in 0..3 {
            self.node(id).campaign();
            self.run(10);
            if self.node(id).role() == "leader" {
                return;
            }
        }
        panic!("node {id} was not elected");
    }

    /// Sends a request, and returns its index in the history.
    pub fn submit(&mut self, id: NodeId, key: &str, op: Op) -> usize {
        let (start, outcome) = (self.now, Outcome::Unknown);
        self.history.push(Call {
            key: key.into(),
            op,
            start,
            end: None,
            outcome,
        });
        let call = self.history.len() - 1;
        self.hosts[id]
            .inbox
            .entry(start)
            .or_default()
            .push(Input::Client(call));
        call
    }

    pub fn wait(&mut self, call: usize) -> Outcome {
        while self.history[call].end.is_none() && self.now < self.history[call].start + 5000 {
            self.run(1);
        }
        self.history[call].outcome.clone()
    }

    pub fn call(&mut self, id: NodeId, op: Op) -> Outcome {
        let call = self.submit(id, "k", op);
        self.wait(call)
    }

    pub fn run(&mut self, milliseconds: u64) {
        for _ in 0..milliseconds {
            self.now += 1;
            ALL.into_iter().for_each(|id| self.step(id));
        }
    }

    fn step(&mut self, id: NodeId) {
        let host = &mut self.hosts[id];
        if host.paused {
            return;
        }
        let mut inputs = Vec::new();
        while let Some(due) = host
            .inbox
            .first_entry()
            .filter(|due| *due.key() <= self.now)
        {
            inputs.extend(due.remove());
        }
        let Some(node) = &mut host.node else { return };
        if inputs.is_empty() && !self.now.is_multiple_of(20) {
            return;
        }
        node.set_time(self.now);
        for input in inputs {
            match input {
                Input::Peer(from, bytes) => node.receive(from, unframe(&mut &bytes[..]).unwrap()),
                Input::Client(call) => {
                    let Call { key, op, .. } = &self.history[call];
                    node.request(call as u64, key.clone(), op.clone());
                }
            }
        }
        let outputs = node.step();
        if host.disk.blown() {
            return if self.rng.below(2) == 0 {
                self.crash(id)
            } else {
                self.cut_power(id)
            };
        }
        for output in outputs {
            match output {
                Output::Send { to, message } => self.transmit(id, to, message),
                Output::Answer { ticket, outcome } => {
                    let call = &mut self.history[ticket as usize];
                    assert_eq!(call.end, None, "a request was answered twice");
                    (call.end, call.outcome) = (Some(self.now), outcome);
                }
            }
        }
    }

    fn transmit(&mut self, from: NodeId, to: NodeId, message: Message) {
        if self.blocked[from][to] || self.rng.below(100) < self.mishaps {
            return;
        }
        let repeat = (self.rng.below(100) < self.mishaps).then_some(3000);
        for limit in [self.max_delay].into_iter().chain(repeat) {
            let due = self.now + 1 + self.rng.below(limit);
            self.hosts[to]
                .inbox
                .entry(due)
                .or_default()
                .push(Input::Peer(from, frame(&message)));
        }
    }
}
