//! The correct modes stay linearizable under random faults, and recover from them.

use crate::checker::violation;
use crate::sim::{Sim, ALL};
use ruststore::command::{Op, Outcome};
use ruststore::mode::{Mode, MODES};

const FAULT_MS: u64 = 20_000;
const TYPES: u64 = 6;
/// Keys change after this many calls, which keeps the checker's search small.
const CALLS_PER_GENERATION: usize = 36;

fn random_request(sim: &mut Sim) {
    let serial = sim.history.len();
    let mut roll = |bound| sim.rng.below(bound);
    let (value, small, owner) = (serial.to_string(), roll(3).to_string(), roll(2).to_string());
    let kind = roll(TYPES);
    let op = match (kind, roll(6)) {
        (0, 0) => Op::Delete,
        (0, 1) => Op::Write { value: small },
        (0, 2 | 3) => Op::Cas {
            from: Some(owner).filter(|_| roll(3) > 0),
            to: small,
        },
        (0, _) => Op::Read,
        (1, 0..=2) => Op::SetAdd { value },
        (1, _) => Op::SetRead,
        (2, 0..=2) => Op::CounterAdd {
            amount: 1 + roll(100) as i64,
        },
        (2, _) => Op::CounterRead,
        (3, 0..=2) => Op::Enqueue { value },
        (3, _) => Op::Dequeue,
        (4, 0..=3) => Op::Acquire {
            owner,
            lease_ms: 50 + roll(400),
        },
        (4, _) => Op::Release { owner, token: None },
        (_, 0..=2) => Op::Transfer {
            from: roll(3) as usize,
            to: roll(8) as usize,
            amount: roll(90) as i64,
        },
        _ => Op::Balances,
    };
    let id = roll(3) as usize;
    if sim.hosts[id].node.is_some() && (!sim.hosts[id].paused || serial.is_multiple_of(4)) {
        sim.submit(id, &format!("{kind}-{}", serial / CALLS_PER_GENERATION), op);
    }
}

fn leader(sim: &Sim) -> Option<usize> {
    let leads = |id: &usize| {
        sim.hosts[*id]
            .node
            .as_ref()
            .is_some_and(|n| n.role() == "leader")
    };
    ALL.into_iter().find(leads)
}

fn random_fault(sim: &mut Sim) {
    let [any, other] = [0; 2].map(|_| sim.rng.below(3) as usize);
    let id = leader(sim).filter(|_| sim.rng.below(2) == 0).unwrap_or(any);
    match sim.rng.below(18) {
        0 => sim.crash(id),
        1 => sim.cut_power(id),
        2 => sim.restart(id),
        3 => sim.blackout(),
        4 | 5 => sim.hosts[id].disk.set_fuse(Some(sim.rng.below(40))),
        6 | 7 => sim.isolate(id),
        8 => sim.blocked[id][other] = true,
        9 => sim.hosts[id].paused = true,
        10 => sim.max_delay = 1 + sim.rng.below(200),
        11 => sim.mishaps = sim.rng.below(30),
        12 | 13 if sim.hosts[any].node.is_some() => sim.node(any).campaign(),
        14 => ALL.into_iter().for_each(|id| sim.start(id)),
        _ => repair(sim),
    }
}

fn repair(sim: &mut Sim) {
    sim.heal();
    (sim.max_delay, sim.mishaps) = (3, 0);
    for id in ALL {
        sim.start(id);
        sim.hosts[id].paused = false;
        sim.hosts[id].disk.set_fuse(None);
    }
}

/// Runs the faults, cuts all power, and then reads every object once more.
fn episode(mode: Mode, seed: u64) -> Sim {
    let mut sim = Sim::new(mode, seed);
    let fault_odds = [15, 50, 120][seed as usize % 3];
    while sim.now < FAULT_MS {
        if sim.rng.below(fault_odds) == 0 {
            random_fault(&mut sim);
        }
        random_request(&mut sim);
        let gap = sim.rng.below(15);
        sim.run(gap);
    }
    repair(&mut sim);
    sim.blackout();
    sim.run(5000);
    let reads = [
        (0, Op::Read),
        (1, Op::SetRead),
        (2, Op::CounterRead),
        (3, Op::Dequeue),
        (5, Op::Balances),
    ];
    for generation in 0..=sim.history.len() / CALLS_PER_GENERATION {
        for (kind, op) in &reads {
            let answered = (0..4).any(|attempt| {
                let call = sim.submit(attempt % 3, &format!("{kind}-{generation}"), op.clone());
                !matches!(sim.wait(call), Outcome::Unavailable | Outcome::Unknown)
            });
            assert!(
                answered || mode == Mode::SyncOnTimer,
                "{mode:?}, seed {seed}: no recovery"
            );
        }
    }
    sim
}

#[test]
fn correct_modes_survive_random_faults() {
    let seeds = std::env::var("SEEDS").map_or(10, |seeds| seeds.parse().unwrap());
    for (name, mode) in MODES.iter().filter(|(name, _)| !name.starts_with('d')) {
        let (mut definite, mut unknown) = (0, 0);
        for seed in 0..seeds {
            let sim = episode(*mode, seed);
            if let Some(calls) = violation(&sim.history) {
                panic!("{name}, seed {seed}: not linearizable: {calls:#?}");
            }
            for call in sim.history {
                match call.outcome {
                    Outcome::Unknown => unknown += 1,
                    Outcome::Unavailable => {}
                    _ => definite += 1,
                }
            }
        }
        println!("{name}: {definite} definite and {unknown} unknown outcomes");
        assert!(definite > 300 * seeds, "{name} made too little progress");
    }
}

#[test]
fn random_faults_expose_broken_modes() {
    for mode in [
        Mode::OwnValueWins,
        Mode::UnconfirmedRead,
        Mode::SyncOnTimer,
        Mode::RetryWithNewId,
    ] {
        let exposed = (0..40).any(|seed| violation(&episode(mode, seed).history).is_some());
        assert!(exposed, "{mode:?} went unnoticed");
    }
}
