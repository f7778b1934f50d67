"""Count the lost writes of a run, and prove the first of them."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.checker.base.proof_builder import ProofBuilder
from weaklink.checker.base.violation import build_anomaly
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.lost_writes import KeyLoss, replaces_value
from weaklink.checker.linearizability.prove.messages.phrases import get_call
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.text import join_with_conjunction, pluralize
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import value_key
from weaklink.nemesis.recorded.tenures import find_faults_and_tenures

MAX_SHOWN_WITNESSES = 5  # Each takes a lane of the graph.


def explain_losses(history: History, losses: Sequence[KeyLoss]) -> Anomaly:
    """Return one anomaly for all lost writes. Its proof is that of the earliest."""
    loss = min(losses, key=lambda loss: loss.updates[0].op_id)
    count = sum(len(loss.updates) for loss in losses)
    # A node may pass a read on to another, so the reads do not show what each one has stored.
    summary = f"{pluralize(count, 'acknowledged write')} cannot be read through any node"
    answers = ", ".join(
        f"{format_value(read.result)} through {get_call(history, read.op_id).invoke.node}"
        for read in loss.witnesses
    )
    example = "" if count == 1 else "for the first of them, "
    violation = _build_proof(history, loss).build(
        FindingCode.LOST_WRITE.rule.reword(headline=f"{summary} (lost write)"),
        f"{summary}: {example}reads returned {answers} after the faults had ended",
        lost_write=get_call(history, loss.updates[0].op_id),
        similar_ops=[history.op_index(op.op_id) for op in loss.witnesses[1:MAX_SHOWN_WITNESSES]],
        fields={"count": count, "keys": len(losses)},
    )
    return build_anomaly(history, violation, find_faults_and_tenures(history))


def _build_proof(history: History, loss: KeyLoss) -> ProofBuilder:
    """Return the cycle of the lost update and the first witness. The others are its evidence."""
    update = loss.updates[0]
    shown = loss.witnesses[:MAX_SHOWN_WITNESSES]
    write = get_call(history, update.op_id)
    read, *other_reads = (get_call(history, op.op_id) for op in shown)
    older_op = _find_older_op(loss, update)
    older = get_call(history, older_op.op_id) if older_op else None

    proof = ProofBuilder(read, write, older, *other_reads)
    proof.add_real_time(write, read)
    reason = (
        f"{proof.name(read)} returned {format_value(shown[0].result)}, "
        f"{_describe_age(proof, loss, write, older)}. So {proof.name(read)} must come before "
        f"{proof.name(write)}."
    )
    proof.add_edge(read, write, "rw", reason, [call for call in (older, *other_reads) if call])
    proof.notes.append(_describe_witnesses(proof, loss, write, [read, *other_reads]))
    return proof


def _find_older_op(loss: KeyLoss, update: Operation) -> Operation | None:
    """Return what shows that the first witness's value is older, unless that needs nothing."""
    witness = loss.witnesses[0]
    settling_op = loss.index.find_settling_op(witness.result, witness.ret)
    return settling_op if settling_op and settling_op.ret < update.call else None


def _describe_age(proof: ProofBuilder, loss: KeyLoss, write: Call, older: Call | None) -> str:
    """Return a clause that says why the first witness's value is older than `write`."""
    if older:
        return (
            f"the value of {proof.name(older)}, which ended before {proof.name(write)} began. No "
            "client can have written that value again since"
        )
    if replaces_value(loss.updates[0], loss.witnesses[0].result):
        return f"which {proof.name(write)} replaced, and which no client can have stored since"
    if loss.witnesses[0].result is None:
        return "although no client can have deleted the key"
    return "which is the initial value, although no client can have written that again"


def _describe_witnesses(proof: ProofBuilder, loss: KeyLoss, write: Call, reads: list[Call]) -> str:
    """Return the argument that the write is lost, and that the reads are not merely stale."""
    names = [proof.name(read) for read in reads]
    if omitted := len(loss.witnesses) - len(reads):
        names.append(pluralize(omitted, "other read"))
    if len(names) == 1:
        premise = f"{names[0]} went to the only node that served reads"
    else:
        listing = join_with_conjunction(names, "and")
        is_unanimous = len({value_key(op.result) for op in loss.witnesses}) == 1
        result = "the same value" if is_unanimous else "an older value"
        premise = f"{listing} each returned {result}, through every node that served reads"
    return (
        f"{premise}, after all faults had ended and the system had recovered. No later operation "
        f"saw the effect of {proof.name(write)}."
    )
