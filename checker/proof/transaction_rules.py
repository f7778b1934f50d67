"""The rest of the table of rules: the kinds of anomaly that share `transaction-anomaly`."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.rules import Rule

_ANY_ANOMALY = FindingCode.TRANSACTION_ANOMALY.rule


def _make_rule(label: str, headline: str, statement: str = "") -> Rule:
    return replace(_ANY_ANOMALY, label=label, headline=headline, statement=statement)


# By the name of an anomaly, or of a more specific pattern of cycle. Only anomalous reads have a
# statement, because that for a cycle depends on the level.
ANOMALY_RULES = {
    "phantom": _make_rule(
        "read of an unwritten value",
        "a read returned a value that was never written to its key (garbage read)",
        "A read may return only what some transaction wrote to its key.",
    ),
    "duplicate-elements": _make_rule(
        "one append took effect twice",
        "one append took effect twice (duplicate write)",
        "An element that was appended once must be in its list only once.",
    ),
    "future-read": _make_rule(
        "a read from the future",
        "a transaction read its own write before it made it (future read)",
        "A transaction's reads and writes must take effect in the order of its row.",
    ),
    "partial-append": _make_rule(
        "an append is visible without an earlier one from its transaction",
        "a transaction saw only part of another's appends (partial append)",
        "A transaction's appends must become visible together, in their order.",
    ),
    "incompatible-order": _make_rule(
        "two orders of one key",
        "two transactions saw the appends to a key in different orders (incompatible order)",
        "A list only grows at its end, so of two reads of it, one must begin with the other.",
    ),
    "internal": _make_rule(
        "a transaction contradicts itself",
        "a transaction did not see its own write (internal inconsistency)",
        "A transaction must see its own earlier writes.",
    ),
    "unrepeatable": _make_rule(
        "two reads of one key differ",
        "a transaction read one key twice and got different values (non-repeatable read)",
        "Apart from its own writes, a transaction must see one state of each key.",
    ),
    "missed-delete": _make_rule(
        "a transaction contradicts itself",
        "a transaction found a value after it had deleted the key (missed delete)",
        "A transaction must see its own earlier deletes.",
    ),
    "lost-update": _make_rule(
        "one of two writes did not see the other",
        "two transactions changed a key, and one did not see the other's write (lost update)",
    ),
    "G0": _make_rule(
        "dirty write", "writes took effect in contradictory orders (dirty write, or write cycle)"
    ),
    "G1a": _make_rule(
        "aborted read",
        "a read returned a write that had failed (aborted read)",
        "A transaction that failed (aborted) must have no effect.",
    ),
    "G1b": _make_rule(
        "intermediate read",
        "a read saw one write of a transaction, but not its last write to that key "
        "(intermediate read)",
        "Other transactions may see a key only as it was after its writer's last write to it.",
    ),
    "G1c": _make_rule(
        "circular information flow",
        "transactions depend on each other's writes in a circle (circular information flow)",
    ),
    "G-single": _make_rule(
        "read skew", "a transaction missed a write that it should have seen (read skew)"
    ),
    "G-nonadjacent": _make_rule(
        "inconsistent snapshots",
        "transactions saw states that contradict each other (inconsistent snapshots)",
    ),
    "G2-item": _make_rule("write skew", "transactions each missed what another wrote (write skew)"),
    "long-fork": _make_rule(
        "long fork", "two transactions saw two writes in opposite orders (long fork)"
    ),
    "non-monotonic-view": _make_rule(
        "non-monotonic view",
        "a transaction saw one write of another, and then missed a second (non-monotonic view)",
    ),
    "stale-read": _make_rule(
        "stale read", "a read missed a write that had finished before it began (stale read)"
    ),
    "own-write-missed": _make_rule(
        "a client missed its own write",
        "a client did not see its own earlier write (violation of read your writes)",
    ),
    "lost-write": _make_rule("a lost write", "a committed write has disappeared (lost write)"),
}
READ_BEFORE_WRITE = _make_rule(
    "read of a later write", "a read returned a value before its write began (read from the future)"
)
# Cycles that have no pattern, but a better title than their anomaly's. The keys are the kinds of
# their steps, which end with the last read.
RULES_BY_SHAPE = {
    ("time", "wr"): READ_BEFORE_WRITE,
    ("session", "wr"): READ_BEFORE_WRITE,
    ("wr", "session", "rw"): _make_rule(
        "a client's reads went backwards",
        "a client saw a write, and later read an older value (violation of monotonic reads)",
    ),
    ("wr", "time", "rw"): _make_rule(
        "stale read", "a read missed a write that an earlier read had already seen (stale read)"
    ),
    ("session", "wr", "session", "rw"): _make_rule(
        "writes seen out of order",
        "a client saw a write, but not the writer's earlier one (violation of monotonic writes)",
    ),
    ("wr", "session", "wr", "session", "rw"): _make_rule(
        "an effect seen without its cause",
        "a client saw a write, but not what the writer had read before it "
        "(violation of writes follow reads)",
    ),
}

_SEES_ALL_WRITES = "A transaction that sees one write of another must see all of its writes"
_WRITERS_CONFLICT = "Of two transactions that write the same key, the later must see the earlier."
_READS_SNAPSHOT = (
    "Transactions must commit in one order, and each must read the state at one point of it."
)
_STATEMENT_BY_LEVEL = {
    "read uncommitted": (
        "Committed writes must all take effect, in one order of the transactions for all keys."
    ),
    "read committed": (
        "Transactions must commit in one order, each after those whose writes it saw or followed."
    ),
    "monotonic atomic view": (
        "Once a transaction has seen one write of another, its later reads must see all of them."
    ),
    "read atomic": f"{_SEES_ALL_WRITES}.",
    "causal": f"{_SEES_ALL_WRITES}, and all that the other had seen.",
    "parallel snapshot isolation": (
        f"{_SEES_ALL_WRITES}, and all that the other had seen. {_WRITERS_CONFLICT}"
    ),
    "prefix": _READS_SNAPSHOT,
    "snapshot isolation": f"{_READS_SNAPSHOT} {_WRITERS_CONFLICT}",
    "serializable": "Transactions must behave as if they ran one at a time, in some order.",
    "linearizable for each key": (
        "On each key, transactions must behave as if they ran one at a time."
    ),
    "read your writes": "A client must see its own earlier writes, or newer ones.",
    "monotonic reads": "A client must never read an older value than it has already read.",
    "monotonic writes": "A client that sees a write must see the earlier writes of its writer.",
    "writes follow reads": "A client that sees a write must see what its writer had read before.",
    "PRAM": "Each client must see the writes of every client in the order in which they were made.",
}
_PREDECESSORS_BY_EDGE_KIND = {
    "rt": "those that finished before it began",
    "process": "the earlier ones of its client",
}


def state_transaction_rule(anomaly: Anomaly, level: str) -> str:
    """Return the rule that an anomaly breaks, in a few sentences. `level` is the violated one."""
    if not anomaly.proof.cycle:
        return ANOMALY_RULES[anomaly.kind].statement
    if anomaly.kind == "lost-update":
        return _WRITERS_CONFLICT
    isolation = level.removeprefix("strict ").removeprefix("strong ").removeprefix("session ")
    rules = [_STATEMENT_BY_LEVEL[isolation]]
    if isolation != level or level == "linearizable for each key":
        kinds = {edge.kind for edge in anomaly.proof.edges}
        # The weakest levels promise an order, but no visibility.
        duty = "come after, and see," if "rw" in kinds else "come after"
        order_rules = [
            f"A transaction must {duty} {predecessors}."
            for kind, predecessors in _PREDECESSORS_BY_EDGE_KIND.items()
            if kind in kinds
        ]
        is_only_order = kinds.isdisjoint({"wr", "ww"}) and len(anomaly.proof.cycle) == 2
        if order_rules and "rw" in kinds and is_only_order:
            rules = []
        rules += order_rules
    return " ".join(rules)
