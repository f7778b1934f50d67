//! Client requests at the node that received them: forwarding, retries, timeouts.

use super::{Node, Output};
use crate::command::{Ballot, Command, Op, Outcome, RequestId};
use crate::message::Message;
use crate::mode::Mode;

const TIMEOUT_MS: u64 = 1500;
const RETRY_MS: u64 = 500;

pub struct Pending {
    ticket: u64,
    key: String,
    op: Op,
    deadline: u64,
    /// The leader that it last went to, and when.
    sent: Option<(Ballot, u64)>,
}

impl Node {
    /// Takes a request. Exactly one `Output::Answer` will carry its ticket.
    pub fn request(&mut self, ticket: u64, key: String, op: Op) {
        if self.mode.has(Mode::FollowersRefuse) && !self.is_leader() {
            return self.outbox.push(Output::Answer {
                ticket,
                outcome: Outcome::Unavailable,
            });
        }
        self.enlist(Pending {
            ticket,
            key,
            op,
            deadline: self.now + TIMEOUT_MS,
            sent: None,
        });
    }

    fn enlist(&mut self, pending: Pending) -> u64 {
        self.next_sequence += 1;
        self.pending.insert(self.next_sequence, pending);
        self.next_sequence
    }

    pub(super) fn tick_requests(&mut self) {
        for sequence in self.pending.keys().copied().collect::<Vec<_>>() {
            let Some(pending) = self.pending.get(&sequence) else {
                continue;
            };
            if self.now >= pending.deadline {
                let in_doubt = pending.sent.is_some() && !pending.op.is_read();
                let unknown = in_doubt && !self.mode.has(Mode::TimeoutSaysFailed);
                self.answer(
                    sequence,
                    if unknown {
                        Outcome::Unknown
                    } else {
                        Outcome::Unavailable
                    },
                );
            } else if let Some(leader) = self.leader {
                if pending
                    .sent
                    .is_none_or(|(to, at)| to != leader || self.now >= at + RETRY_MS)
                {
                    self.forward(sequence, leader);
                }
            } else if self.mode.has(Mode::LeaderlessRead) && pending.op.is_read() {
                self.answer(sequence, self.machine.read(&pending.key, &pending.op));
            }
        }
    }

    fn forward(&mut self, mut sequence: u64, leader: Ballot) {
        if self.mode.has(Mode::RetryWithNewId) && self.pending[&sequence].sent.is_some() {
            let pending = self
                .pending
                .remove(&sequence)
                .expect("the request is pending");
            sequence = self.enlist(pending);
        }
        let floor = *self.pending.keys().next().expect("the request is pending");
        let pending = self
            .pending
            .get_mut(&sequence)
            .expect("the request is pending");
        pending.sent = Some((leader, self.now));
        let id = Some(RequestId {
            origin: self.id,
            boot: self.boot,
            sequence,
        });
        let command = Command {
            id,
            floor,
            key: pending.key.clone(),
            op: pending.op.clone(),
        };
        self.send(
            self.leader().expect("there is a leader"),
            Message::Forward { command },
        );
    }

    pub(super) fn reply(&mut self, id: RequestId, outcome: Outcome) {
        self.send(id.origin, Message::Reply { id, outcome });
    }

    pub(super) fn on_reply(&mut self, id: RequestId, outcome: Outcome) {
        if id.boot == self.boot {
            self.answer(id.sequence, outcome);
        }
    }

    fn answer(&mut self, sequence: u64, outcome: Outcome) {
        if let Some(Pending { ticket, .. }) = self.pending.remove(&sequence) {
            self.outbox.push(Output::Answer { ticket, outcome });
        }
    }
}
