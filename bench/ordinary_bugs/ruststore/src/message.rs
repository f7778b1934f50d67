//! Messages between peers. Any of them may be lost, repeated or reordered.

use crate::command::{Ballot, Command, Entry, Outcome, RequestId, Slot};
use crate::machine::Machine;

wire_enum! {
    Message {
        /// "Have you lost the leader too?" Keeps a cut-off node from raising ballots.
        0 Probe,
        1 ProbeOk { promised: Ballot },
        2 Prepare { ballot: Ballot, applied: Slot },
        /// The snapshot stands in for slots that the acceptor has compacted.
        3 Promise { ballot: Ballot, snapshot: Option<Machine>, entries: Vec<(Slot, Entry)> },
        4 Accept { ballot: Ballot, commit: Slot, commands: Vec<(Slot, Command)> },
        5 Accepted { ballot: Ballot, slots: Vec<Slot> },
        6 Nack { promised: Ballot },
        7 Heartbeat { ballot: Ballot, commit: Slot, round: u64 },
        8 HeartbeatOk { ballot: Ballot, round: u64 },
        9 Fetch { applied: Slot },
        10 Learn { entries: Vec<(Slot, Entry)> },
        11 Snapshot { snapshot: Machine },
        12 Forward { command: Command },
        13 Reply { id: RequestId, outcome: Outcome },
        14 Handover { ballot: Ballot },
    }
}
