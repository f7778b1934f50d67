//! What clients ask for, what they are told, and what the log holds.

pub type NodeId = usize;
pub type Slot = u64;
/// A round number in the high bits and the proposer in the low byte.
pub type Ballot = u64;

/// Marks an entry that is known to be chosen. It outranks every real ballot.
pub const CHOSEN: Ballot = Ballot::MAX;

wire_enum! {
    /// An operation on the object that a key names. Values are JSON text.
    Op {
        0 Read,
        1 Write { value: String },
        2 Cas { from: Option<String>, to: String },
        3 Delete,
        4 SetAdd { value: String },
        5 SetRead,
        6 CounterAdd { amount: i64 },
        7 CounterRead,
        8 Enqueue { value: String },
        9 Dequeue,
        10 Acquire { owner: String, lease_ms: u64 },
        11 Release { owner: String, token: Option<u64> },
        12 Transfer { from: usize, to: usize, amount: i64 },
        13 Balances,
        /// This and the following are proposed by leaders, never by clients.
        14 Noop,
        15 Expire { token: u64 },
        16 Debit { from: usize, to: usize, amount: i64 },
        17 Credit { to: usize, amount: i64 },
    }
}

impl Op {
    pub fn is_read(&self) -> bool {
        matches!(
            self,
            Op::Read | Op::SetRead | Op::CounterRead | Op::Balances
        )
    }
}

wire_enum! {
    Outcome {
        0 Done,
        1 Value { value: Option<String> },
        2 Items { items: Vec<String> },
        3 Count { count: i64 },
        4 Granted { token: u64 },
        5 Balances { balances: Vec<i64> },
        /// The operation's condition did not hold, so it changed nothing.
        6 Rejected { reason: String },
        /// The operation did not happen and never will.
        7 Unavailable,
        /// The operation may have happened, or may yet happen.
        8 Unknown,
    }
}

wire_struct! {
    /// Given to a request by the node that the client talks to.
    #[derive(Copy)]
    RequestId { origin: NodeId, boot: u64, sequence: u64 }
}

wire_struct! {
    Command {
        id: Option<RequestId>,
        /// The origin has finished with all its requests below this sequence number.
        floor: u64,
        key: String,
        op: Op,
    }
}

impl Command {
    pub fn internal(key: &str, op: Op) -> Command {
        Command {
            id: None,
            floor: 0,
            key: key.into(),
            op,
        }
    }
}

wire_struct! {
    Entry { ballot: Ballot, command: Command }
}
