//! For each defect, a scenario whose client history is impossible for a correct
//! store with the defect on, and is linearizable in plain mode.

use crate::checker::violation;
use crate::sim::{Sim, ALL};
use ruststore::command::{NodeId, Op, Outcome};
use ruststore::mode::Mode;

/// Each scenario starts with node 0 as the leader.
fn witness(defect: Mode, scenario: impl Fn(&mut Sim)) {
    for mode in [Mode::Plain, defect] {
        let mut sim = Sim::new(mode, 1);
        sim.elect(0);
        scenario(&mut sim);
        let harmed = violation(&sim.history).is_some();
        let calls: Vec<_> = sim.history.iter().filter(|call| call.key == "k").collect();
        assert_eq!(harmed, mode == defect, "{mode:?}: {calls:#?}");
    }
}

fn write(value: u64) -> Op {
    Op::Write {
        value: value.to_string(),
    }
}

fn add(value: u64) -> Op {
    Op::SetAdd {
        value: value.to_string(),
    }
}

const INCREMENT: Op = Op::CounterAdd { amount: 1 };

fn succeed(sim: &mut Sim, id: NodeId, op: Op) {
    assert_eq!(sim.call(id, op), Outcome::Done);
}

/// Writes enough other keys to cause a snapshot and compact the earlier slots.
fn churn(sim: &mut Sim, id: NodeId) {
    for n in 0..210 {
        sim.submit(id, &format!("other-{n}"), write(n));
    }
    sim.run(120);
}

/// Node 0 is cut off and still believes that it leads. Node 1 does.
fn depose(sim: &mut Sim) {
    sim.isolate(0);
    sim.elect(1);
}

/// Node 0 proposes a value that no peer sees, and node 1 fills that slot.
fn contest_slot(sim: &mut Sim) {
    sim.isolate(0);
    sim.submit(0, "k", add(1));
    sim.elect(1);
    succeed(sim, 1, add(2));
}

/// Node 2 forwards an increment, which is applied, but never hears the reply.
fn lose_reply(sim: &mut Sim) -> usize {
    let call = sim.submit(2, "k", INCREMENT);
    sim.run(1);
    sim.isolate(2);
    sim.run(10);
    call
}

#[test]
fn d01_forgotten_promise() {
    witness(Mode::ForgottenPromise, |sim| {
        depose(sim);
        succeed(sim, 1, write(1));
        sim.isolate(1);
        sim.restart(2);
        sim.call(0, Op::Read);
    });
}

#[test]
fn d02_own_value_wins() {
    witness(Mode::OwnValueWins, |sim| {
        contest_slot(sim);
        sim.isolate(1);
        sim.elect(0);
        sim.call(0, Op::SetRead);
    });
}

#[test]
fn d03_commit_ignores_ballot() {
    witness(Mode::CommitIgnoresBallot, |sim| {
        contest_slot(sim);
        sim.heal();
        sim.run(300);
        sim.crash(1);
        sim.elect(0);
        sim.call(0, Op::SetRead);
    });
}

#[test]
fn d04_reply_by_slot() {
    witness(Mode::ReplyBySlot, |sim| {
        contest_slot(sim);
        sim.blocked[1][0] = false;
        sim.run(150);
        // The retry of node 0 is lost, but its next fetch gets through.
        sim.heal();
        sim.wait(0);
        sim.call(1, Op::SetRead);
    });
}

#[test]
fn d05_unconfirmed_read() {
    witness(Mode::UnconfirmedRead, |sim| {
        depose(sim);
        succeed(sim, 1, write(1));
        sim.call(0, Op::Read);
    });
}

#[test]
fn d06_read_before_recovery() {
    witness(Mode::ReadBeforeRecovery, |sim| {
        succeed(sim, 0, write(1));
        sim.crash(0);
        sim.node(1).campaign();
        sim.call(1, Op::Read);
    });
}

#[test]
fn d07_leaderless_read() {
    witness(Mode::LeaderlessRead, |sim| {
        sim.isolate(2);
        succeed(sim, 0, write(1));
        sim.call(2, Op::Read);
    });
}

#[test]
fn d08_sync_on_timer() {
    witness(Mode::SyncOnTimer, |sim| {
        (0..20).for_each(|n| succeed(sim, 0, add(n)));
        sim.blackout();
        sim.call(0, Op::SetRead);
    });
}

#[test]
fn d09_torn_tail_kept() {
    witness(Mode::TornTailKept, |sim| {
        succeed(sim, 0, add(1));
        sim.run(200);
        sim.blackout();
        succeed(sim, 0, add(2));
        ALL.into_iter().for_each(|id| sim.restart(id));
        sim.crash(2);
        sim.call(0, Op::SetRead);
    });
}

#[test]
fn d10_unsynced_snapshot() {
    witness(Mode::UnsyncedSnapshot, |sim| {
        succeed(sim, 0, add(1));
        churn(sim, 0);
        sim.blackout();
        sim.call(0, Op::SetRead);
    });
}

#[test]
fn d11_compaction_drops_tail() {
    witness(Mode::CompactionDropsTail, |sim| {
        // Some of these are in flight when the snapshot is taken at slot 200.
        for n in 0..210 {
            sim.submit(
                0,
                &if n < 195 {
                    format!("other-{n}")
                } else {
                    "k".into()
                },
                add(n),
            );
            sim.run(1);
        }
        sim.run(200);
        ALL.into_iter().for_each(|id| sim.restart(id));
        sim.call(0, Op::SetRead);
    });
}

#[test]
fn d12_snapshot_omits_results() {
    witness(Mode::SnapshotOmitsResults, |sim| {
        let call = lose_reply(sim);
        churn(sim, 0);
        sim.restart(0);
        sim.elect(0);
        sim.heal();
        sim.wait(call);
        sim.call(0, Op::CounterRead);
    });
}

#[test]
fn d13_promise_omits_snapshot() {
    witness(Mode::PromiseOmitsSnapshot, |sim| {
        sim.crash(2);
        succeed(sim, 0, add(1));
        churn(sim, 0);
        sim.crash(0);
        sim.start(2);
        sim.elect(2);
        sim.call(2, Op::SetRead);
    });
}

#[test]
fn d14_snapshot_merged() {
    witness(Mode::SnapshotMerged, |sim| {
        succeed(sim, 0, write(1));
        sim.run(200);
        sim.isolate(2);
        succeed(sim, 0, Op::Delete);
        churn(sim, 0);
        sim.heal();
        sim.run(200);
        sim.crash(0);
        sim.elect(2);
        sim.call(2, Op::Read);
    });
}

#[test]
fn d15_retry_with_new_id() {
    witness(Mode::RetryWithNewId, |sim| {
        let call = lose_reply(sim);
        sim.heal();
        sim.wait(call);
        sim.call(0, Op::CounterRead);
    });
}

#[test]
fn d16_timeout_says_failed() {
    witness(Mode::TimeoutSaysFailed, |sim| {
        let call = lose_reply(sim);
        sim.wait(call);
        sim.call(0, Op::CounterRead);
    });
}

#[test]
fn d17_request_ids_reused() {
    witness(Mode::RequestIdsReused, |sim| {
        succeed(sim, 2, add(1));
        sim.restart(2);
        succeed(sim, 2, add(2));
        sim.call(0, Op::SetRead);
    });
}

#[test]
fn d18_cas_checked_early() {
    witness(Mode::CasCheckedEarly, |sim| {
        for id in [1, 2] {
            sim.submit(
                id,
                "k",
                Op::Cas {
                    from: None,
                    to: id.to_string(),
                },
            );
        }
        sim.run(50);
    });
}

#[test]
fn d19_token_counter_lost() {
    witness(Mode::TokenCounterLost, |sim| {
        sim.call(
            0,
            Op::Acquire {
                owner: "a".into(),
                lease_ms: 1000,
            },
        );
        succeed(
            sim,
            0,
            Op::Release {
                owner: "a".into(),
                token: None,
            },
        );
        churn(sim, 0);
        sim.restart(0);
        sim.elect(0);
        sim.call(
            0,
            Op::Acquire {
                owner: "b".into(),
                lease_ms: 1000,
            },
        );
    });
}

#[test]
fn d20_split_transfer() {
    witness(Mode::SplitTransfer, |sim| {
        sim.submit(
            0,
            "k",
            Op::Transfer {
                from: 0,
                to: 1,
                amount: 10,
            },
        );
        sim.run(1);
        sim.crash(0);
        sim.call(1, Op::Balances);
    });
}
