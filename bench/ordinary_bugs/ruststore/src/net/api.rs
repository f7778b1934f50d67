//! The client API: requests to operations, and outcomes to replies.

use super::json;
use crate::command::{Op, Outcome};
use crate::machine::ACCOUNTS;

const MAX_LEASE_MS: u64 = 3_600_000;

/// Parses a request for `/TYPE/KEY` or `/TYPE/KEY/ACTION`.
pub fn parse(method: &str, path: &str, body: &str) -> Option<(String, Op)> {
    let mut parts = path.strip_prefix('/')?.splitn(3, '/');
    let (kind, key, action) = (parts.next()?, parts.next()?, parts.next().unwrap_or(""));
    let fields = json::fields(body)?;
    let text = |name| {
        fields
            .get(name)
            .filter(|text| **text != "null")
            .map(|text| text.to_string())
    };
    let number = |name| text(name)?.parse::<i64>().ok();
    let natural = |name| text(name)?.parse::<u64>().ok();
    let account = |name| natural(name).map(|n| n as usize).filter(|n| *n < ACCOUNTS);
    let op = match (method, kind, action) {
        ("GET", "register", "") => Op::Read,
        ("PUT", "register", "") => Op::Write {
            value: text("value")?,
        },
        ("DELETE", "register", "") => Op::Delete,
        ("POST", "register", "cas") => Op::Cas {
            from: text("from"),
            to: text("to")?,
        },
        ("GET", "set", "") => Op::SetRead,
        ("POST", "set", "add") => Op::SetAdd {
            value: text("value")?,
        },
        ("GET", "counter", "") => Op::CounterRead,
        ("POST", "counter", "add") => Op::CounterAdd {
            amount: number("amount")?,
        },
        ("POST", "queue", "enqueue") => Op::Enqueue {
            value: text("value")?,
        },
        ("POST", "queue", "dequeue") => Op::Dequeue,
        ("POST", "lock", "acquire") => Op::Acquire {
            owner: text("owner")?,
            lease_ms: natural("lease_ms").filter(|lease| *lease <= MAX_LEASE_MS)?,
        },
        ("POST", "lock", "release") => Op::Release {
            owner: text("owner")?,
            token: text("token").map(|token| token.parse()).transpose().ok()?,
        },
        ("GET", "bank", "") => Op::Balances,
        ("POST", "bank", "transfer") => Op::Transfer {
            from: account("from")?,
            to: account("to")?,
            amount: number("amount").filter(|amount| *amount >= 0)?,
        },
        _ => return None,
    };
    Some((key.into(), op))
}

pub fn error(status: u16, reason: &str) -> (u16, String) {
    (status, format!(r#"{{"error":"{reason}"}}"#))
}

pub fn render(outcome: Outcome) -> (u16, String) {
    let (field, value) = match outcome {
        Outcome::Done => ("ok", "true".into()),
        Outcome::Value { value } => ("value", value.unwrap_or("null".into())),
        Outcome::Items { items } => ("values", format!("[{}]", items.join(","))),
        Outcome::Count { count } => ("value", count.to_string()),
        Outcome::Granted { token } => ("token", token.to_string()),
        Outcome::Balances { balances } => {
            let pairs = balances
                .iter()
                .enumerate()
                .map(|(n, balance)| format!(r#""{n}":{balance}"#));
            (
                "balances",
                format!("{{{}}}", pairs.collect::<Vec<_>>().join(",")),
            )
        }
        Outcome::Rejected { reason } => return error(409, &reason),
        Outcome::Unavailable => return error(503, "unavailable"),
        Outcome::Unknown => return error(504, "unknown"),
    };
    (200, format!(r#"{{"{field}":{value}}}"#))
}
