//! A linearizability checker, with a model that shares no code with the server.

use crate::sim::Call;
use ruststore::command::{Op, Outcome};
use std::collections::{BTreeMap, HashSet};

/// The state of one object. Each data type uses its own fields.
#[derive(Clone, Default, Eq, Hash, PartialEq)]
struct Model {
    value: Option<String>,
    items: Vec<String>,
    count: i64,
    moved: [i64; 8],
    /// The owner, and the earliest time at which the lease may run out.
    holder: Option<(String, u64)>,
    token: u64,
}

/// The state after the call, if the call's outcome is possible in this state.
fn step(mut model: Model, call: &Call, calls: &[&Call]) -> Option<Model> {
    let rejected = matches!(call.outcome, Outcome::Rejected { .. });
    let unknown = call.outcome == Outcome::Unknown;
    let conditional = |holds: bool| (holds != rejected).then(|| call.outcome.clone());
    let may_be_over = |until: u64| unknown || call.end >= Some(until);
    let mut expected = Outcome::Done;
    match call.op.clone() {
        Op::Read => {
            expected = Outcome::Value {
                value: model.value.clone(),
            }
        }
        Op::Write { value } => model.value = Some(value),
        Op::Delete => model.value = None,
        Op::Cas { from, to } => {
            expected = conditional(model.value == from)?;
            model.value = if rejected { model.value } else { Some(to) };
        }
        Op::SetAdd { value } => {
            model.items.push(value);
            model.items.sort();
        }
        Op::SetRead => {
            expected = Outcome::Items {
                items: model.items.clone(),
            }
        }
        Op::CounterAdd { amount } => model.count += amount,
        Op::CounterRead => expected = Outcome::Count { count: model.count },
        Op::Enqueue { value } if was_seen(&value, calls) => model.items.push(value),
        // Items that nobody received are all alike, whatever their order.
        Op::Enqueue { .. } => model.items.push(String::new()),
        Op::Dequeue => {
            let value = (!model.items.is_empty()).then(|| model.items.remove(0));
            expected = Outcome::Value { value };
        }
        Op::Transfer { from, to, amount } => {
            expected = conditional(100 + model.moved[from] >= amount)?;
            if !rejected {
                model.moved[from] -= amount;
                model.moved[to] += amount;
            }
        }
        Op::Balances => {
            expected = Outcome::Balances {
                balances: model.moved.map(|sum| 100 + sum).into(),
            };
        }
        Op::Acquire { .. } if rejected => expected = conditional(model.holder.is_none())?,
        Op::Acquire { owner, lease_ms } => {
            expected = conditional(model.holder.is_none_or(|(_, until)| may_be_over(until)))?;
            model.holder = Some((owner, call.start + lease_ms));
            if let Outcome::Granted { token } = call.outcome {
                model.token = (token > model.token).then_some(token)?;
            }
        }
        Op::Release { owner, .. } => {
            let held = model.holder.take_if(|holder| holder.0 == owner);
            expected =
                conditional(held.is_some_and(|(_, until)| !rejected || !may_be_over(until)))?;
        }
        op => unreachable!("clients do not send {op:?}"),
    }
    (unknown || expected == call.outcome).then_some(model)
}

/// Tries each call that could come next. Unknown calls may be left out for good.
fn search(calls: &[&Call], done: u64, model: Model, seen: &mut HashSet<(u64, Model)>) -> bool {
    let open = || {
        calls
            .iter()
            .enumerate()
            .filter(move |(n, _)| done >> n & 1 == 0)
    };
    let known = open().filter(|(_, call)| call.outcome != Outcome::Unknown);
    let Some(horizon) = known.filter_map(|(_, call)| call.end).min() else {
        return true;
    };
    assert!(seen.len() < 1_000_000, "the search is too large: {calls:?}");
    seen.insert((done, model.clone()))
        && open()
            .filter(|(_, call)| call.start < horizon)
            .any(|(n, call)| {
                step(model.clone(), call, calls)
                    .is_some_and(|next| search(calls, done | 1 << n, next, seen))
            })
}

/// An insertion of unknown outcome that nobody saw can be taken not to have
/// happened. Leaving it out spares the search every order of such calls.
fn left_no_trace(call: &Call, calls: &[&Call]) -> bool {
    let (Op::SetAdd { value } | Op::Enqueue { value }, Outcome::Unknown) =
        (&call.op, &call.outcome)
    else {
        return false;
    };
    !was_seen(value, calls)
}

fn was_seen(value: &String, calls: &[&Call]) -> bool {
    calls.iter().any(|other| match &other.outcome {
        Outcome::Items { items } => items.contains(value),
        Outcome::Value { value: seen } => seen.as_ref() == Some(value),
        _ => false,
    })
}

/// Returns the calls on the first key whose history is not linearizable.
pub fn violation(history: &[Call]) -> Option<Vec<&Call>> {
    let mut by_key: BTreeMap<&str, Vec<&Call>> = BTreeMap::new();
    for call in history {
        let lost_read = call.op.is_read() && call.outcome == Outcome::Unknown;
        if call.outcome != Outcome::Unavailable && !lost_read {
            by_key.entry(&call.key).or_default().push(call);
        }
    }
    for calls in by_key.values_mut() {
        let all = calls.clone();
        calls.retain(|call| !left_no_trace(call, &all));
    }
    by_key.into_values().find(|calls| {
        assert!(calls.len() <= 64, "too many calls on one key");
        !search(calls, 0, Model::default(), &mut HashSet::new())
    })
}
