"""The checker `transactions`: which levels of isolation does a history of transactions keep?"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from itertools import chain, combinations, islice
from typing import Any

import numpy as np
from msgspec.structs import replace

from weaklink.checker.base.minimize import minimize_subset
from weaklink.checker.base.op_queries import MalformedHistoryError
from weaklink.checker.base.violation import (
    MAX_PLOTTED_VIOLATIONS,
    Violation,
    result_from_violations,
    with_remaining_count,
)
from weaklink.checker.transactions.cycle_proof import CycleProof
from weaklink.checker.transactions.explanation import AnomalyExplainer
from weaklink.checker.transactions.isolation_levels import (
    LEVELS,
    LINEARIZABLE_KEYS,
    STRICT_SERIALIZABLE,
    IsolationLevel,
    implied_levels,
    parse_level,
)
from weaklink.checker.transactions.micro_ops import (
    TransactionTable,
    apply_initial_values,
    parse_transactions,
    split_by_key,
)
from weaklink.checker.transactions.reads_from import (
    WEAKEST_VIOLATED_LEVEL,
    ReadAnomaly,
    ReadsFrom,
    build_reads_from,
    drop_allowed_elements,
)
from weaklink.checker.transactions.solver import LevelResult, check_all_levels, check_level
from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.contracts.checker import CheckBudget, CheckResult, Verdict, worst_verdict
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, OK, OP_TYPES

DEFAULT_LEVEL = STRICT_SERIALIZABLE.name  # the level that is asked for where none is named
MAX_READ_INTERPRETATIONS = 200  # ways that are tried to take the reads that may be of a first value
MAX_TXNS_TO_MINIMIZE = 50  # a proof that needs more transactions than this is not made any smaller

# Reads that show no one version of their key: with them, there would be cycles that say the same.
INCONSISTENT_READ_ANOMALIES = ("unrepeatable", "duplicate-elements", "incompatible-order")
# What cannot be allowed by its name, and the strongest level that allows it.
LEVEL_ALLOWING_CYCLE = {
    "G2-item": "snapshot-isolation",
    "G-nonadjacent": "parallel-snapshot-isolation",
    "lost-update": "prefix",
    "G-single": "monotonic-atomic-view",
    "G1c": "read-uncommitted",
}


class TransactionChecker:
    """The checker `transactions`: does the history keep `level`, by any of its names
    (checker.transactions.level), or each of several, separated by commas? `linearizable-keys` may
    be among them. Operations are transactions over lists or registers (checker.transactions.parts).

    `initial` is what registers hold at first, or a map of keys to that. `allow` names anomalies of
    single reads (observed.BREAKS) that the database does not promise to avoid. Raises ValueError.

    Result.data: `models` has the verdict on each level that was decided, `strongest` one that holds
    while none above it is known to ("none" where none holds), `statement` says both, and `names`
    counts the anomalies by name, `allowed` those that were let pass. Unknown where an operation is
    no transaction, where it is not known who wrote what one read, or the budget is spent.
    """

    name = "transactions"

    def __init__(
        self, level: str = DEFAULT_LEVEL, *, initial: Any = None, allow: str | Sequence[str] = ()
    ) -> None:
        if not isinstance(level, str):
            raise ValueError(f"a level of isolation has a name, not {level!r}")
        self._levels = tuple(dict.fromkeys(map(parse_level, level.split(","))))
        self._initial = initial
        names = allow if isinstance(allow, (list, tuple)) else str(allow).split(",")
        self._allowed = {_parse_allowed_anomaly(str(name).strip()) for name in names if name}

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Valid, invalid with the reads or the cycles that rule the level out, or unknown."""
        try:
            txns = parse_transactions(history)
            if self._initial is None:
                return self._check_transactions(txns, budget)
            if txns.is_list_append and (len(txns.elements) or txns.is_write.any()):
                message = "lists are empty at first: a first value is for registers"
                return CheckResult.unknown(FindingCode.MALFORMED_HISTORY.finding(message))
            return self._check_with_initial_values(replace(txns, is_list_append=False), budget)
        except MalformedHistoryError as error:
            return CheckResult.unknown(error.finding(history))

    def _check_with_initial_values(
        self, txns: TransactionTable, budget: CheckBudget
    ) -> CheckResult:
        """Where a first value is written again, a read of it may be of either. The history is
        invalid if it is so without those reads, or whichever way they are taken."""
        likely, ambiguous = apply_initial_values(txns, self._initial)
        certain = self._check_transactions(likely.without_reads(list(ambiguous)), budget)
        if certain.verdict != Verdict.VALID or not ambiguous:
            return certain
        interpretations = chain.from_iterable(
            combinations(ambiguous, n) for n in range(len(ambiguous) + 1)
        )
        results = []
        for flipped in map(list, islice(interpretations, MAX_READ_INTERPRETATIONS)):
            value = likely.value.copy()
            value[flipped] = [ambiguous[read] for read in flipped]
            results.append(self._check_transactions(replace(likely, value=value), budget))
            if results[-1].verdict == Verdict.VALID:
                return results[-1]
            if budget.exceeded_limit():
                break
        reason = "some reads may be of the first value, or of a write of the same value"
        if [result.verdict for result in results].count(Verdict.INVALID) < 2 ** len(ambiguous):
            message = f"{reason}; of {len(results)} ways to take them, none fits"
            return CheckResult.unknown(
                FindingCode.AMBIGUOUS_HISTORY.finding(message, tried=len(results))
            )
        note = f"{reason}: it is invalid whichever way they are taken"
        return replace(results[0], data={**results[0].data, "assumed": [note]})

    def _check_transactions(self, txns: TransactionTable, budget: CheckBudget) -> CheckResult:
        txns, counts = drop_allowed_elements(txns, self._allowed)
        reads_from = build_reads_from(txns)
        consistent = _drop_inconsistent_reads(txns, reads_from.anomalies)
        allowed = [anomaly for anomaly in reads_from.anomalies if anomaly.name in self._allowed]
        anomalies = [
            anomaly for anomaly in reads_from.anomalies if anomaly.name not in self._allowed
        ]
        if allowed:
            reads_from = replace(
                build_reads_from(_drop_inconsistent_reads(txns, allowed)), anomalies=anomalies
            )
        levels = [level for level in self._levels if level != LINEARIZABLE_KEYS]
        weaker = {weaker for level in levels for weaker in implied_levels(level)}
        results = check_all_levels(reads_from, budget, levels)
        if LINEARIZABLE_KEYS not in self._levels:  # which forbids them all
            anomalies = [
                anomaly
                for anomaly in anomalies
                if IsolationLevel(WEAKEST_VIOLATED_LEVEL[anomaly.name]) in weaker
            ]
        # a wrong read must not hide a cycle
        clean = _reads_from_without_anomalies(consistent) if anomalies else reads_from
        clean_results = check_all_levels(clean, budget, levels) if anomalies else results
        cycles = _explain_cycles(txns, clean, clean_results, weaker, budget)
        if LINEARIZABLE_KEYS in self._levels:
            per_key, key_cycles = _check_per_key(consistent, clean_results, budget)
            results[LINEARIZABLE_KEYS] = LevelResult(Verdict.INVALID) if anomalies else per_key
            cycles += key_cycles
        verdict = worst_verdict(results[level].verdict for level in self._levels)
        data = _count_transactions(txns, reads_from) | _summarize_levels(results, self._levels)
        if counts := counts + Counter(anomaly.name for anomaly in allowed):
            data["allowed"] = dict(counts)
            data["statement"] += f" (allowed: {', '.join(f'{n:,} {k}' for k, n in counts.items())})"
        if verdict == Verdict.VALID:
            return CheckResult(Verdict.VALID, None, data)
        if verdict == Verdict.UNKNOWN:
            causes = (results[level].cause for level in self._levels)
            return CheckResult.unknown(next(filter(None, causes)), data)
        return _invalid_result(txns, anomalies, cycles, data)


def _parse_allowed_anomaly(name: str) -> str:
    """The name of an anomaly that can be allowed, as BREAKS has it. Raises ValueError."""
    canonical = {
        anomaly.lower(): anomaly for anomaly in (*WEAKEST_VIOLATED_LEVEL, *LEVEL_ALLOWING_CYCLE)
    }.get(name.lower())
    if canonical in LEVEL_ALLOWING_CYCLE:
        raise ValueError(
            f"to allow {canonical}, ask for a weaker level, such as {LEVEL_ALLOWING_CYCLE[canonical]}"
        )
    if canonical is None:
        raise ValueError(
            f"cannot allow {name!r}: {suggest_spelling(name, list(WEAKEST_VIOLATED_LEVEL))}"
        )
    return canonical


def _drop_inconsistent_reads(
    txns: TransactionTable, anomalies: Sequence[ReadAnomaly]
) -> TransactionTable:
    return txns.without_reads(
        [anomaly.read for anomaly in anomalies if anomaly.name in INCONSISTENT_READ_ANOMALIES]
    )


def _reads_from_without_anomalies(txns: TransactionTable) -> ReadsFrom:
    """What came of transactions, as if no read were wrong by itself."""
    return replace(build_reads_from(txns), anomalies=())


def _explain_cycles(
    txns: TransactionTable,
    reads_from: ReadsFrom,
    results: Mapping[IsolationLevel, LevelResult],
    levels: Collection[IsolationLevel],
    budget: CheckBudget,
) -> list[Violation]:
    """A cycle for each of the weakest of these levels that are broken."""
    cycles = [
        AnomalyExplainer(txns).explain_cycle(
            _minimize_proof(reads_from, result.proof, level, budget), level
        )
        for level, result in results.items()
        if level in levels and result.proof
        if all(results[weaker].verdict != Verdict.INVALID for weaker in implied_levels(level)[1:])
    ]
    return list({(cycle.kind, *cycle.edges): cycle for cycle in reversed(cycles)}.values())[::-1]


def _check_per_key(
    txns: TransactionTable, results: Mapping[IsolationLevel, LevelResult], budget: CheckBudget
) -> tuple[LevelResult, list[Violation]]:
    """Whether each key by itself is linearizable, and a cycle where one is not."""
    if results[STRICT_SERIALIZABLE].verdict == Verdict.VALID:
        return results[STRICT_SERIALIZABLE], []
    split = split_by_key(txns)
    reads_from = _reads_from_without_anomalies(split)
    result = check_level(reads_from, STRICT_SERIALIZABLE, budget)
    proof = result.proof and _minimize_proof(reads_from, result.proof, STRICT_SERIALIZABLE, budget)
    return result, [
        AnomalyExplainer(split).explain_cycle(proof, LINEARIZABLE_KEYS)
    ] if proof else []


def _minimize_proof(
    reads_from: ReadsFrom, proof: CycleProof, level: IsolationLevel, budget: CheckBudget
) -> CycleProof:
    """A proof of which no transaction can be left out, unless time is short or there are many."""

    def is_sufficient(subset: list[int]) -> bool:
        nonlocal proof
        kept = proof.transactions().intersection(subset)
        if kept != proof.transactions() and not budget.exceeded_limit():
            proof = check_level(reads_from.restrict_to(sorted(kept)), level, budget).proof or proof
        return proof.transactions() <= kept

    # the latest go first
    minimize_subset(sorted(proof.transactions(), reverse=True), is_sufficient, MAX_TXNS_TO_MINIMIZE)
    return proof


def _invalid_result(
    txns: TransactionTable,
    anomalies: Sequence[ReadAnomaly],
    cycles: Sequence[Violation],
    data: dict[str, Any],
) -> CheckResult:
    """All anomalies counted by name, and some of them told: first a read of each kind that is wrong
    by itself, then the cycles."""
    representatives = list({anomaly.name: anomaly for anomaly in reversed(anomalies)}.values())
    others = [anomaly for anomaly in anomalies if anomaly not in representatives]
    rest = others[: max(MAX_PLOTTED_VIOLATIONS - len(representatives) - len(cycles), 0)]
    reads = [AnomalyExplainer(txns).explain_read(anomaly) for anomaly in (*representatives, *rest)]
    reported = (*reads[: len(representatives)], *cycles, *reads[len(representatives) :])
    names = Counter([*(anomaly.name for anomaly in anomalies), *(cycle.kind for cycle in cycles)])
    result = result_from_violations(
        txns.history, reported, data | {"names": dict(names)} | _suggest_options(txns, anomalies)
    )
    return with_remaining_count(result, names.total() - 1, "anomaly", "anomalies")


def _suggest_options(
    txns: TransactionTable, anomalies: Sequence[ReadAnomaly]
) -> dict[str, list[str]]:
    """What else can be asked, where the history looks as if that was meant."""
    hints = []
    unwritten = [
        anomaly.read for anomaly in anomalies if anomaly.name in ("phantom", "future-read")
    ]
    if unwritten and not txns.is_list_append and not txns.initial_values:
        keys = txns.key[unwritten]
        nulls = txns.is_read & (txns.value == 0)
        observed = {
            (txns.key[read], formatting.format_value(txns.raw_value(read))) for read in unwritten
        }
        completed_writes = txns.is_write & (txns.ret[txns.txn] < txns.call[txns.txn[unwritten[0]]])
        is_refuted = keys[0] in txns.key[completed_writes] or np.isin(keys, txns.key[nulls]).any()
        if len(observed) == len(set(keys)) and not is_refuted:
            first, *others = {value for _, value in observed}
            advice = "had first values, give them" if others else f"held {first} at first, give it"
            hints.append(f"if registers {advice} with --initial")
    if any(anomaly.name == "internal" for anomaly in anomalies):
        hints.append("if transactions need not see their own writes, say --allow internal")
    return {"hints": hints} if hints else {}


def _count_transactions(txns: TransactionTable, reads_from: ReadsFrom) -> dict[str, Any]:
    """How many transactions there are."""
    counts = np.bincount(txns.outcome, minlength=len(OP_TYPES)).tolist()
    ok, failed = counts[OP_TYPES.index(OK)], counts[OP_TYPES.index(FAIL)]
    return {
        "transactions": len(txns),
        "ok": ok,
        "failed": failed,
        "unknown": len(txns) - ok - failed,
        "unknown_but_seen": int(reads_from.committed.sum()) - ok,
        "keys": reads_from.key_count,
        "names": {},
    }


def _summarize_levels(
    results: Mapping[IsolationLevel, LevelResult], requested: Sequence[IsolationLevel]
) -> dict[str, Any]:
    """Which levels held, see Transactions."""
    held = [level for level in LEVELS if results[level].verdict == Verdict.VALID]
    below = {weaker for level in held for weaker in implied_levels(level)[1:]}
    strongest = next((level.name for level in held if level not in below), "none")
    templates = {Verdict.INVALID: "not {}", Verdict.UNKNOWN: "whether {} is not known"}
    not_valid = [level for level in requested if results[level].verdict != Verdict.VALID]
    denials = [templates[results[level].verdict].format(level.name) for level in not_valid]
    satisfied = (
        " and ".join(level.name for level in requested if level not in not_valid) or strongest
    )
    statement = (
        ", ".join([*denials, *([f"but {satisfied}"] if held else [])]) if denials else strongest
    )
    if LINEARIZABLE_KEYS in requested and not denials and strongest != DEFAULT_LEVEL:
        statement = f"{strongest} and {LINEARIZABLE_KEYS.name}" if held else LINEARIZABLE_KEYS.name
    decided = {
        level.name: result.verdict
        for level, result in results.items()
        if result.verdict != Verdict.UNKNOWN
    }
    return {"strongest": strongest, "statement": statement, "models": decided}
