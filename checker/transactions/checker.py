"""The `transactions` checker, which decides the isolation levels that a history satisfies."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from itertools import chain, combinations, islice
from typing import Any

import numpy as np
from msgspec.structs import replace

from weaklink.checker.base.op_queries import MalformedHistoryError
from weaklink.checker.base.violation import (
    MAX_PLOTTED_VIOLATIONS,
    Violation,
    result_from_violations,
    with_remaining_count,
)
from weaklink.checker.interface import (
    CheckBudget,
    CheckResult,
    CheckStages,
    Detail,
    StagedChecker,
    Verdict,
    worst_verdict,
)
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.checker.transactions.allowed_anomalies import (
    TooManyReadsError,
    detach_reads,
    drop_allowed_elements,
    drop_uncommitted_elements,
    ignore_element_order,
)
from weaklink.checker.transactions.cycle_selection import CycleSelector
from weaklink.checker.transactions.cycle_survey import survey_cycles
from weaklink.checker.transactions.deletes import (
    DeleteResult,
    check_deletes,
    has_atomic_reads,
    is_affected_by_deletes,
    mark_certain_reads,
)
from weaklink.checker.transactions.explanation import (
    AnomalyExplainer,
    get_cycle_kind,
    identify_cycle,
)
from weaklink.checker.transactions.isolation_levels import (
    CAUSAL,
    LEVELS,
    LINEARIZABLE_KEYS,
    READ_COMMITTED,
    READ_UNCOMMITTED,
    REPEATABLE_READ,
    SERIALIZABLE,
    SESSION_LEVELS,
    SESSION_ORDER,
    STRICT_SERIALIZABLE,
    IsolationLevel,
    implied_levels,
    parse_level,
    with_session_order,
)
from weaklink.checker.transactions.micro_ops import (
    TransactionTable,
    apply_initial_values,
    parse_transactions,
    split_by_key,
)
from weaklink.checker.transactions.proof_minimization import minimize_proof
from weaklink.checker.transactions.reads_from import (
    WEAKEST_VIOLATED_LEVEL,
    ReadAnomaly,
    ReadsFrom,
    build_reads_from,
)
from weaklink.checker.transactions.session_guarantees import check_session_level
from weaklink.checker.transactions.solver import (
    LevelResult,
    check_all_levels,
    check_level,
    iter_level_results,
)
from weaklink.harness.analysis.ledger import get_ledger
from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.text import join_with_conjunction, pluralize
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, OK, OP_TYPES
from weaklink.harness.interfaces.service_check import RunStage

DEFAULT_LEVEL = STRICT_SERIALIZABLE.name
MAX_READ_INTERPRETATIONS = 200  # combinations to try for reads that may have seen the initial value

# These reads identify no single version of their key. Keeping them would add redundant cycles.
INCONSISTENT_READ_ANOMALIES = ("unrepeatable", "duplicate-elements", "incompatible-order")
# A history with deletes allows no anomalies, so it would be pointless to name `missed-delete`.
ALLOWABLE_ANOMALIES = [name for name in WEAKEST_VIOLATED_LEVEL if name != "missed-delete"]
# Cycle anomalies cannot be allowed by name. Each maps to the strongest level that permits it.
LEVEL_ALLOWING_CYCLE = {
    "G2-item": "snapshot-isolation",
    "G-nonadjacent": "parallel-snapshot-isolation",
    "lost-update": "prefix",
    "G-single": "monotonic-atomic-view",
    "G1c": "read-uncommitted",
}
_STATIONARY_SESSIONS = Gap(
    GapCode.SESSIONS_NOT_MOVED,
    "no session moved between nodes, so the session guarantees were hardly tested",
    "Set `round_robin_reads: true` in the workload, or add a fault that makes clients change "
    "their node. Accept this gap if your system makes its promise only to clients that stay.",
)


class TransactionChecker(StagedChecker):
    """Checks that a history of list-append or register transactions satisfies an isolation level.

    The format of a transaction is described in `micro_ops`. The verdict is unknown if an operation
    is not a transaction, if the writer behind a read is ambiguous, or if the budget runs out.

    Plain reads and writes of registers count as transactions. If a history has nothing else, every
    level includes session order, because single operations without any order show almost nothing.
    Only single operations can be checked at the levels of `session_guarantees`.

    With deletes, the check is sound but not complete (see `deletes`), and `models` may omit the
    levels that the requested ones do not imply.

    The result's `data` includes:

    - `models`: the verdict for each level that was decided.
    - `strongest`: a level that holds while no stronger one is known to, or "none".
    - `statement`: a one-line summary of the two, with the kinds of anomaly if there are several.
    - `names`: the number of anomalies of each name. All anomalous reads count, but of the cycles
      only the examples that are reported.
    - `unchecked_reads`: with deletes, the number of reads of an absent key that were left out.
    - `allowed`: the number of anomalies of each name that `allow` permitted. If there are any,
      `models` and `strongest` describe the history without them (see `allowed_anomalies`).

    Args:
        level: The name or alias of a level (see `isolation_levels`), or several separated by
            commas. `linearizable-keys` and the session guarantees may be among them.
        initial: The initial value of all registers, or a mapping from keys to initial values.
        allow: The names of single-read anomalies to tolerate, such as "internal" or "G1a", as a
            sequence or separated by commas.

    Raises:
        ValueError: If a level is unknown, or an anomaly is unknown or cannot be allowed.
    """

    name = "transactions"

    def __init__(
        self, level: str = DEFAULT_LEVEL, *, initial: Any = None, allow: str | Sequence[str] = ()
    ) -> None:
        if not isinstance(level, str):
            raise ValueError(f"the isolation level must be a string, not {level!r}")
        self._levels = tuple(dict.fromkeys(map(parse_level, level.split(","))))
        self._needs_sessions = any(level.order == SESSION_ORDER for level in self._levels)
        self._initial = initial
        names = allow if isinstance(allow, (list, tuple)) else str(allow).split(",")
        self._allowed = {_parse_allowed_anomaly(str(name).strip()) for name in names if name}

    def check_in_stages(self, history: History, budget: CheckBudget) -> CheckStages:
        """Check `history` against the requested levels, within `budget`.

        The verdict comes first. The last result has the verdicts of the other levels, and the reads
        or cycles that violate a level.
        """
        try:
            txns = parse_transactions(history)
            if self._lacks_single_operations(txns):
                message = (
                    "the session guarantees and PRAM apply to single reads and writes of "
                    "registers; for transactions, check a level such as strong-session-causal"
                )
                yield CheckResult.unknown(FindingCode.MALFORMED_HISTORY.finding(message))
            elif txns.is_delete is not None:
                yield from self._check_with_deletes(txns, budget)
            elif self._initial is None:
                yield from self._check_transactions(txns, budget)
            elif _has_list_elements(txns):
                message = "an initial value only applies to registers; lists always start empty"
                yield CheckResult.unknown(FindingCode.MALFORMED_HISTORY.finding(message))
            else:
                yield from self._check_with_initial_values(
                    replace(txns, is_list_append=False), budget
                )
        except MalformedHistoryError as error:
            yield CheckResult.unknown(error.finding(history))
        except TooManyReadsError as error:
            yield CheckResult.unknown(FindingCode.SEARCH_LIMIT.finding(str(error)))

    def _lacks_single_operations(self, txns: TransactionTable) -> bool:
        """Return whether a requested level needs single operations, but the history has others."""
        if set(SESSION_LEVELS).isdisjoint(self._levels):
            return False
        return _has_list_elements(txns) or bool(txns.position.any())

    def _list_requested_levels(self, txns: TransactionTable) -> tuple[IsolationLevel, ...]:
        if txns.is_plain:
            return tuple(dict.fromkeys(map(with_session_order, self._levels)))
        return self._levels

    def _check_with_deletes(self, txns: TransactionTable, budget: CheckBudget) -> CheckStages:
        if self._initial is not None or self._allowed:
            message = "a history with deletes can have neither initial values nor allowed anomalies"
            yield CheckResult.unknown(FindingCode.MALFORMED_HISTORY.finding(message))
            return
        txns = mark_certain_reads(txns)
        reads_from = build_reads_from(txns)
        requested = self._list_requested_levels(txns)
        outcomes = {}
        if not reads_from.anomalies and all(map(has_atomic_reads, requested)):
            # This check includes all that is certain, and its further constraints make it faster.
            outcomes = _check_levels_with_deletes(txns, requested, budget)
            verdict = worst_verdict(outcome.result.verdict for outcome in outcomes.values())
            data = _count_transactions(txns, reads_from)
            if verdict != Verdict.INVALID:
                results = dict.fromkeys(LEVELS, LevelResult(Verdict.UNKNOWN))
                _record_delete_results(outcomes, results, data)
                yield self._build_result(txns, results, [], [], Counter(), data, budget)
                return
            yield _make_unexplained_result(requested, data)
        # An explanation that needs no assumption about deletes is easier to follow.
        yield from self._check_transactions(txns, budget, outcomes)

    def _check_with_initial_values(
        self, txns: TransactionTable, budget: CheckBudget
    ) -> CheckStages:
        """Check the isolation levels of transactions on registers with initial values.

        If a transaction writes a key's initial value again, a read of that value could have seen
        either the initial state or the write. The history is first checked without such ambiguous
        reads. If it passes, it is valid as long as some interpretation of those reads is valid.
        """
        likely, ambiguous = apply_initial_values(txns, self._initial)
        stages = self._check_transactions(likely.without_reads(list(ambiguous)), budget)
        certain = next(stages)
        if certain.verdict != Verdict.VALID or not ambiguous:
            yield certain
            yield from stages
        else:
            yield self._check_interpretations(likely, ambiguous, budget)

    def _check_interpretations(
        self, likely: TransactionTable, ambiguous: Mapping[int, int], budget: CheckBudget
    ) -> CheckResult:
        """Search for an interpretation of the ambiguous reads under which the history is valid.

        `ambiguous` maps each such read in `likely` to its other possible value.
        """
        interpretations = chain.from_iterable(
            combinations(ambiguous, count) for count in range(len(ambiguous) + 1)
        )
        results = []
        for flipped in map(list, islice(interpretations, MAX_READ_INTERPRETATIONS)):
            value = likely.value.copy()
            value[flipped] = [ambiguous[read] for read in flipped]
            *_, result = self._check_transactions(replace(likely, value=value), budget)
            results.append(result)
            if result.verdict == Verdict.VALID:
                return result
            if budget.exceeded_limit():
                break

        reason = "some reads may have seen either the initial value or a write of the same value"
        if [result.verdict for result in results].count(Verdict.INVALID) < 2 ** len(ambiguous):
            message = (
                f"{reason}; the history is invalid under all {len(results)} interpretations that "
                "were tried, but others remain"
            )
            return CheckResult.unknown(
                FindingCode.AMBIGUOUS_HISTORY.finding(message, tried=len(results))
            )
        note = f"{reason}; the history is invalid under every interpretation"
        return replace(results[0], data={**results[0].data, "assumed": [note]})

    def _check_transactions(
        self,
        txns: TransactionTable,
        budget: CheckBudget,
        delete_results: Mapping[IsolationLevel, DeleteResult] | None = None,
    ) -> CheckStages:
        """Check parsed transactions against the requested isolation levels.

        An invalid result explains the anomalous reads and dependency cycles. `delete_results` has
        the levels that `check_deletes` has already decided.
        """
        txns, counts = drop_allowed_elements(txns, self._allowed)
        reads_from = build_reads_from(txns)
        data = _count_transactions(txns, reads_from)
        txns, reads_from = self._relax_lists(txns, reads_from, counts)
        anomalies = [
            anomaly for anomaly in reads_from.anomalies if anomaly.name not in self._allowed
        ]
        unrepeatable = self._find_allowed("unrepeatable", reads_from)
        checked = txns
        if unrepeatable:
            checked = detach_reads(txns, unrepeatable, in_session=self._needs_sessions)
            reads_from = build_reads_from(checked)
        reads_from = replace(reads_from, anomalies=anomalies)

        lists_disagree = any(anomaly.name == "incompatible-order" for anomaly in anomalies)
        consistent = _drop_inconsistent_reads(checked, anomalies)
        requested = self._list_requested_levels(txns)
        levels = [level for level in requested if level in LEVELS]
        weaker = {weaker for level in levels for weaker in implied_levels(level)}
        if len(levels) == len(requested):  # The other levels forbid every read anomaly.
            anomalies = [
                anomaly
                for anomaly in anomalies
                if IsolationLevel(WEAKEST_VIOLATED_LEVEL[anomaly.name]) in weaker
            ]

        # Other views of the history, which may show cycles that `reads_from` does not.
        views = []
        if unrepeatable:  # A detached read no longer orders its transaction after the writer.
            views.append(_drop_inconsistent_reads(txns, anomalies))
        if lists_disagree:  # The lists may agree, apart from appends that were rolled back.
            views.append(drop_uncommitted_elements(txns))

        unexplained = _make_unexplained_result(requested, data)
        if anomalies:
            yield unexplained
        session_results = {
            level: check_session_level(reads_from, level, budget)
            for level in requested
            if level in SESSION_LEVELS
        }
        level_results = iter_level_results(reads_from, budget, levels)
        results = next(level_results)
        decisive = [*(results[level] for level in levels), *session_results.values()]
        verdict = worst_verdict(result.verdict for result in decisive)
        if verdict == Verdict.INVALID and not anomalies:
            yield unexplained
        elif verdict == Verdict.VALID and not (views or self._has_further_checks(txns)):
            yield CheckResult(Verdict.VALID, None, dict(data), omitted=(Detail.CONSISTENCY_LEVELS,))
        results = next(level_results, results)

        # An anomalous read must not hide a cycle.
        clean = _reads_from_without_anomalies(consistent) if anomalies else reads_from
        clean_results = check_all_levels(clean, budget, levels) if anomalies else results
        selector = CycleSelector(checked, clean)
        cycles = _explain_cycles(selector, clean, clean_results, weaker, budget)
        if cycles and _may_have_other_cycles(clean_results, weaker):
            cycles += _explain_other_cycles(selector, checked, clean, cycles, weaker, budget)
        cycles += selector.list_other_kinds(cycles)
        if LINEARIZABLE_KEYS in self._levels:
            per_key, key_cycles = _check_per_key(consistent, clean_results, budget)
            results[LINEARIZABLE_KEYS] = LevelResult(Verdict.INVALID) if anomalies else per_key
            cycles += key_cycles
        cycles += _explain_session_cycles(checked, reads_from, session_results, budget)
        for level, result in session_results.items():
            results[level] = LevelResult(Verdict.INVALID) if anomalies else result
        for view in views:
            relation = _reads_from_without_anomalies(view)
            violated = _check_information_flow(relation, results, budget)
            results |= violated
            selector = CycleSelector(view, relation)
            cycles = cycles or _explain_cycles(selector, relation, violated, weaker, budget)
        outcomes = _revise_for_deletes(txns, requested, results, delete_results or {}, budget)
        cycles += _record_delete_results(outcomes, results, data)
        yield self._build_result(txns, results, anomalies, cycles, counts, data, budget)

    def _has_further_checks(self, txns: TransactionTable) -> bool:
        return LINEARIZABLE_KEYS in self._levels or txns.is_delete is not None

    def _build_result(
        self,
        txns: TransactionTable,
        results: dict[IsolationLevel, LevelResult],
        anomalies: Sequence[ReadAnomaly],
        cycles: Sequence[Violation],
        allowed_counts: Counter[str],
        data: dict[str, Any],
        budget: CheckBudget,
    ) -> CheckResult:
        """Combine the results of all isolation levels into one, and summarize them in `data`."""
        requested = self._list_requested_levels(txns)
        verdict = worst_verdict(results[level].verdict for level in requested)
        data |= _summarize_levels(results, requested, is_plain=txns.is_plain)
        if allowed_counts:
            data["allowed"] = dict(allowed_counts)
            data["statement"] += _format_allowed(allowed_counts, data["strongest"] != "none")
        is_session_level = all(
            level in SESSION_LEVELS or level.order == SESSION_ORDER for level in requested
        )
        is_session_pass = verdict == Verdict.VALID and txns.is_plain and is_session_level
        is_untested = is_session_pass and _has_only_stationary_sessions(txns.history)
        if verdict == Verdict.VALID and data.get("unchecked_reads"):
            reads = pluralize(data["unchecked_reads"], "read")
            data["statement"] += f"; left out {reads} of an absent key with several explanations"
        if verdict == Verdict.UNKNOWN:
            causes = (results[level].cause for level in requested)
            return CheckResult.unknown(next(filter(None, causes)), data)
        gaps = (_STATIONARY_SESSIONS,) if is_untested else ()
        result = CheckResult(Verdict.VALID, None, data, gaps=gaps)
        if verdict == Verdict.INVALID:
            result = _invalid_result(txns, anomalies, cycles, data)

        omitted = []
        if cycles:
            omitted.append(Detail.MINIMIZATION)
        if len(data["models"]) < len(results):
            omitted.append(Detail.CONSISTENCY_LEVELS)
        if omitted and (limit := budget.exceeded_limit()):
            return replace(result, omitted=tuple(omitted), omitted_because=limit)
        return result

    def _relax_lists(
        self, txns: TransactionTable, reads_from: ReadsFrom, counts: Counter[str]
    ) -> tuple[TransactionTable, ReadsFrom]:
        """Rewrite the list reads whose order is an allowed anomaly, and rebuild `reads_from`.

        Adds to `counts` the number of reads with each allowed anomaly that remains in `txns`.
        """
        if divergent := self._find_allowed("incompatible-order", reads_from):
            counts["incompatible-order"] = _count_reads(txns, divergent)
            txns = ignore_element_order(txns, set(txns.key[divergent].tolist()))
            reads_from = build_reads_from(txns)
        for name in sorted(self._allowed):
            if reads := self._find_allowed(name, reads_from):
                counts[name] = max(counts[name], _count_reads(txns, reads))
        return txns, reads_from

    def _find_allowed(self, name: str, reads_from: ReadsFrom) -> list[int]:
        """Return the reads that have the anomaly `name`, or none unless it is allowed."""
        anomalies = reads_from.anomalies if name in self._allowed else ()
        return [anomaly.read for anomaly in anomalies if anomaly.name == name]


def _check_levels_with_deletes(
    txns: TransactionTable, levels: Sequence[IsolationLevel], budget: CheckBudget
) -> dict[IsolationLevel, DeleteResult]:
    """Try strict serializability first, which is the quickest to decide and implies all others."""
    strict = check_deletes(txns, STRICT_SERIALIZABLE, budget)
    if strict.result.verdict == Verdict.VALID:
        return dict.fromkeys((STRICT_SERIALIZABLE, *levels), strict)
    return {
        level: strict if level == STRICT_SERIALIZABLE else check_deletes(txns, level, budget)
        for level in levels
    }


def _revise_for_deletes(
    txns: TransactionTable,
    requested: Sequence[IsolationLevel],
    results: dict[IsolationLevel, LevelResult],
    known: Mapping[IsolationLevel, DeleteResult],
    budget: CheckBudget,
) -> dict[IsolationLevel, DeleteResult]:
    """Withdraw the valid `results` that deletes may refute, and check the requested ones again.

    `known` has the levels that `check_deletes` has already decided.
    """
    if txns.is_delete is None:
        return {}
    outcomes = {}
    for level, result in results.items():
        if result.verdict == Verdict.INVALID or not is_affected_by_deletes(txns, level):
            continue
        if level in known:
            outcomes[level] = known[level]
        elif result.verdict == Verdict.VALID and level in requested:
            outcomes[level] = check_deletes(txns, level, budget)
        elif result.verdict == Verdict.VALID:
            results[level] = LevelResult(Verdict.UNKNOWN)
    return outcomes


def _record_delete_results(
    outcomes: Mapping[IsolationLevel, DeleteResult],
    results: dict[IsolationLevel, LevelResult],
    data: dict[str, Any],
) -> list[Violation]:
    """Add `outcomes` to `results` and `data`, and return their distinct violations."""
    for level, outcome in outcomes.items():
        if outcome.result.verdict == Verdict.VALID and level in LEVELS:
            results.update(dict.fromkeys(implied_levels(level), outcome.result))
    results.update({level: outcome.result for level, outcome in outcomes.items()})
    if outcomes:
        data["unchecked_reads"] = max(outcome.unchecked_reads for outcome in outcomes.values())
    violations = [outcome.violation for outcome in outcomes.values() if outcome.violation]
    return list({identify_cycle(violation): violation for violation in violations}.values())


def _has_list_elements(txns: TransactionTable) -> bool:
    """Return whether the keys are certainly lists. Reads of null could also be of registers."""
    return txns.is_list_append and bool(len(txns.elements) or txns.is_write.any())


def _make_unexplained_result(
    levels: Sequence[IsolationLevel], data: Mapping[str, Any]
) -> CheckResult:
    """Build the invalid result that precedes the search for the anomalies."""
    names = " and ".join(level.name for level in levels)
    finding = FindingCode.TRANSACTION_ANOMALY.finding(f"the history does not satisfy {names}")
    omitted = Detail.COUNTEREXAMPLE, Detail.CONSISTENCY_LEVELS
    return replace(CheckResult.invalid(finding, dict(data)), omitted=omitted)


def _count_reads(txns: TransactionTable, reads: Sequence[int]) -> int:
    """Count the reads of the history that `reads` stand for; several may be copies of one."""
    return len({(txns.invoke_index[txns.txn[read]], txns.position[read]) for read in reads})


def _check_information_flow(
    reads_from: ReadsFrom, known: Mapping[IsolationLevel, LevelResult], budget: CheckBudget
) -> dict[IsolationLevel, LevelResult]:
    """Return the invalid result of each level that a cycle without anti-dependencies violates.

    Levels that are `known` to be violated are not searched.
    """
    violated: dict[IsolationLevel, LevelResult] = {}
    for level in LEVELS:
        is_open = level not in violated and known[level].verdict != Verdict.INVALID
        if is_open and level.isolation in (READ_UNCOMMITTED, READ_COMMITTED):
            result = check_level(reads_from, level, budget)
            if result.verdict == Verdict.INVALID:
                stronger = [other for other in LEVELS if level in implied_levels(other)]
                violated = dict.fromkeys(stronger, result) | violated
    return violated


def _format_allowed(counts: Mapping[str, int], claims_level: bool) -> str:
    """Format the end of the statement for a history with allowed anomalies, counted by name."""
    condition = " only if the allowed anomalies are ignored" if claims_level else ""
    listed = ", ".join(f"{count:,} {name}" for name, count in counts.items())
    unchecked = "; lists with incompatible orders were checked as sets"
    return f"{condition} (allowed: {listed}){unchecked if 'incompatible-order' in counts else ''}"


def _parse_allowed_anomaly(name: str) -> str:
    """Return the canonical spelling of an anomaly name that the user asked to tolerate.

    Raises:
        ValueError: If the anomaly is unknown, or is a cycle and so cannot be allowed.
    """
    canonical = {
        anomaly.lower(): anomaly for anomaly in (*ALLOWABLE_ANOMALIES, *LEVEL_ALLOWING_CYCLE)
    }.get(name.lower())
    if canonical in LEVEL_ALLOWING_CYCLE:
        raise ValueError(
            f"to allow {canonical}, check a weaker level, such as {LEVEL_ALLOWING_CYCLE[canonical]}"
        )
    if canonical is None:
        raise ValueError(f"cannot allow {name!r}: {suggest_spelling(name, ALLOWABLE_ANOMALIES)}")
    return canonical


def _drop_inconsistent_reads(
    txns: TransactionTable, anomalies: Sequence[ReadAnomaly]
) -> TransactionTable:
    """Return `txns` without the reads that match no single version of their key.

    `anomalies` identifies these reads. An example is a list read with duplicate elements. Keeping
    such reads would add redundant dependency cycles.
    """
    return txns.without_reads(
        [anomaly.read for anomaly in anomalies if anomaly.name in INCONSISTENT_READ_ANOMALIES]
    )


def _reads_from_without_anomalies(txns: TransactionTable) -> ReadsFrom:
    return replace(build_reads_from(txns), anomalies=())


def _explain_cycles(
    selector: CycleSelector,
    reads_from: ReadsFrom,
    results: Mapping[IsolationLevel, LevelResult],
    levels: Collection[IsolationLevel],
    budget: CheckBudget,
) -> list[Violation]:
    """Return violations that describe the dependency cycles found for `levels`.

    `results` has each level's verdict and cycle, and `reads_from` the writer behind each read. A
    level is skipped if a weaker one is violated too, and each distinct cycle is described once.
    """
    violated = {level for level, result in results.items() if result.verdict == Verdict.INVALID}
    cycles = [
        selector.explain_cycle(minimize_proof(reads_from, result.proof, level, budget), level)
        for level, result in results.items()
        if level in levels and result.proof
        if violated.isdisjoint(implied_levels(level)[1:])
    ]
    return list(
        {(cycle.kind, identify_cycle(cycle)): cycle for cycle in reversed(cycles)}.values()
    )[::-1]


def _explain_session_cycles(
    txns: TransactionTable,
    reads_from: ReadsFrom,
    results: Mapping[IsolationLevel, LevelResult],
    budget: CheckBudget,
) -> list[Violation]:
    """Return a violation for each of the SESSION_LEVELS in `results` that a cycle violates."""
    return [
        AnomalyExplainer(txns).explain_cycle(
            minimize_proof(reads_from, result.proof, level, budget), level
        )
        for level, result in results.items()
        if result.proof
    ]


def _may_have_other_cycles(
    results: Mapping[IsolationLevel, LevelResult], levels: Collection[IsolationLevel]
) -> bool:
    """Return whether one of `levels` may be violated by something other than write skew."""
    return any(
        results[level].verdict != Verdict.VALID
        for level in levels
        if level.isolation not in (REPEATABLE_READ, SERIALIZABLE)
    )


def _explain_other_cycles(
    selector: CycleSelector,
    txns: TransactionTable,
    reads_from: ReadsFrom,
    known: Sequence[Violation],
    levels: Collection[IsolationLevel],
    budget: CheckBudget,
) -> list[Violation]:
    """Describe one cycle of each kind that violates one of `levels`, and is not among `known`."""
    if budget.exceeded_limit():
        return []
    known_kinds = set(map(get_cycle_kind, known))
    return [
        selector.explain_cycle(proof, level)
        for kind, (proof, level) in survey_cycles(txns, reads_from, levels, budget).items()
        if kind not in known_kinds
    ]


def _check_per_key(
    txns: TransactionTable, results: Mapping[IsolationLevel, LevelResult], budget: CheckBudget
) -> tuple[LevelResult, list[Violation]]:
    """Check that each key is linearizable, and return the result with a violating cycle, if any.

    `results` has the verdicts for the isolation levels. If strict serializability holds, no further
    check is needed.
    """
    if results[STRICT_SERIALIZABLE].verdict == Verdict.VALID:
        return results[STRICT_SERIALIZABLE], []
    split = split_by_key(txns)
    reads_from = _reads_from_without_anomalies(split)
    result = check_level(reads_from, STRICT_SERIALIZABLE, budget)
    proof = result.proof and minimize_proof(reads_from, result.proof, STRICT_SERIALIZABLE, budget)
    return result, [
        CycleSelector(split, reads_from).explain_cycle(proof, LINEARIZABLE_KEYS)
    ] if proof else []


def _invalid_result(
    txns: TransactionTable,
    anomalies: Sequence[ReadAnomaly],
    cycles: Sequence[Violation],
    data: dict[str, Any],
) -> CheckResult:
    """Build an invalid result that counts all anomalies by name, and explains some of them.

    One read anomaly of each kind comes first, then the cycles, then further read anomalies. `data`
    has the statistics to include in the result.
    """
    representatives = list({anomaly.name: anomaly for anomaly in reversed(anomalies)}.values())
    others = [anomaly for anomaly in anomalies if anomaly not in representatives]
    rest = others[: max(MAX_PLOTTED_VIOLATIONS - len(representatives) - len(cycles), 0)]
    reads = [AnomalyExplainer(txns).explain_read(anomaly) for anomaly in (*representatives, *rest)]
    reported = (*reads[: len(representatives)], *cycles, *reads[len(representatives) :])
    names = Counter([*(anomaly.name for anomaly in anomalies), *(cycle.kind for cycle in cycles)])
    variants = dict.fromkeys((found.kind, found.fields["pattern"]) for found in reported)
    if len(variants) > 1:
        data = data | {"statement": f"{data['statement']}; found {_format_kinds(list(variants))}"}
    result = result_from_violations(
        txns.history, reported, data | {"names": dict(names)} | _suggest_options(txns, anomalies)
    )
    return with_remaining_count(result, names.total() - 1, "anomaly", "anomalies")


def _format_kinds(variants: Sequence[tuple[str, str | None]]) -> str:
    """Name each kind of anomaly once, given distinct pairs of a kind and its pattern, if any.

    >>> _format_kinds([("G-single", None), ("G0", None), ("G-single", "lost-update")])
    'G-single (including lost-update), G0'
    """
    names = []
    for kind in dict.fromkeys(kind for kind, _ in variants):
        patterns = [pattern for other, pattern in variants if other == kind and pattern]
        prefix = "including " if (kind, None) in variants else ""
        names.append(f"{kind} ({prefix}{' and '.join(patterns)})" if patterns else kind)
    return ", ".join(names)


def _suggest_options(
    txns: TransactionTable, anomalies: Sequence[ReadAnomaly]
) -> dict[str, list[str]]:
    """Suggest `--initial-value` or `--allow-anomalies` if the anomalies look like a missing option.

    Returns `{"hints": [...]}`, or an empty dict if there is nothing to suggest.
    """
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
            advice = (
                "have initial values, pass them" if others else f"start at {first}, pass that value"
            )
            hints.append(f"if registers {advice} with --initial-value")
    if any(anomaly.name == "internal" for anomaly in anomalies):
        hints.append(
            "if transactions need not see their own writes, pass --allow-anomalies internal"
        )
    return {"hints": hints} if hints else {}


def _count_transactions(txns: TransactionTable, reads_from: ReadsFrom) -> dict[str, Any]:
    """Return the number of transactions with each outcome and the number of keys, for reports."""
    counts = np.bincount(txns.outcome, minlength=len(OP_TYPES)).tolist()
    ok = counts[OP_TYPES.index(OK)]
    failed = counts[OP_TYPES.index(FAIL)]
    return {
        "transactions": len(txns),
        "ok": ok,
        "failed": failed,
        "unknown": len(txns) - ok - failed,
        "unknown_but_seen": int(reads_from.committed.sum()) - ok,
        "keys": reads_from.key_count,
        "names": {},
    }


def _has_only_stationary_sessions(history: History) -> bool:
    """Return whether several nodes answered, but each session got all its answers from one.

    Only the workload counts, since the replicas have caught up by the time of the final reads.
    """
    nodes_by_session = defaultdict[object, set[str]](set)
    for request in get_ledger(history).select(RunStage.WORKLOAD):
        call = request.call
        if call.is_ok and call.served_by:
            nodes_by_session[call.invoke.process, call.last_op.session].add(call.served_by)
    all_nodes = set(chain.from_iterable(nodes_by_session.values()))
    return len(all_nodes) > 1 and all(len(nodes) == 1 for nodes in nodes_by_session.values())


def _summarize_levels(
    results: Mapping[IsolationLevel, LevelResult],
    requested: Sequence[IsolationLevel],
    *,
    is_plain: bool,
) -> dict[str, Any]:
    """Summarize which isolation levels hold, for the `data` of the check result.

    `strongest` names the strongest level that holds, `statement` is a one-line summary, and
    `models` has the verdict for each level that was decided.
    """
    verdicts = {level: result.verdict for level, result in results.items()}
    if is_plain:
        verdicts = {
            level: verdict
            for level, verdict in verdicts.items()
            if level == with_session_order(level)
        }
    held = [level for level in LEVELS if verdicts.get(level) == Verdict.VALID]
    if is_plain:  # The weaker levels differ in how they treat the parts of a transaction.
        held = [level for level in held if IsolationLevel(CAUSAL) in implied_levels(level)]
    names = {level: level.format_name(is_plain=is_plain) for level in verdicts}
    below = {weaker for level in held for weaker in implied_levels(level)[1:]}
    strongest = next((names[level] for level in held if level not in below), "none")
    if any(verdicts[level] != Verdict.VALID for level in requested):
        statement = _state_violated_levels(
            verdicts, {level: names[level] for level in requested}, strongest
        )
    elif is_plain:
        statement = join_with_conjunction([names[level] for level in requested], "and")
        if verdicts[STRICT_SERIALIZABLE] == Verdict.INVALID:
            statement += ", but not linearizable"
    else:
        statement = _state_held_levels(verdicts, requested, strongest)
    decided = {
        level.name: verdict for level, verdict in verdicts.items() if verdict != Verdict.UNKNOWN
    }
    return {"strongest": strongest, "statement": statement, "models": decided}


def _state_violated_levels(
    verdicts: Mapping[IsolationLevel, Verdict],
    requested: Mapping[IsolationLevel, str],
    strongest: str,
) -> str:
    """Name the requested levels that do not hold, and then the others, or else `strongest`.

    `requested` maps each level to its name.
    """
    templates = {
        Verdict.INVALID: "does not satisfy {}",
        Verdict.UNKNOWN: "may or may not satisfy {}",
    }
    held = [level for level in requested if verdicts[level] == Verdict.VALID]
    clauses = [
        templates[verdicts[level]].format(name)
        for level, name in requested.items()
        if level not in held
    ]
    satisfied = " and ".join(requested[level] for level in held) or strongest
    if satisfied != "none":
        clauses.append(f"but satisfies {satisfied}")
    return ", ".join(clauses)


def _state_held_levels(
    verdicts: Mapping[IsolationLevel, Verdict], requested: Sequence[IsolationLevel], strongest: str
) -> str:
    """Name the levels that hold, and any requested one that holds only without session order."""
    if strongest == STRICT_SERIALIZABLE.name:
        return strongest
    names = [] if strongest == "none" else [strongest]
    names += [level.name for level in requested if level not in LEVELS]
    statement = " and ".join(names)
    for variant in map(with_session_order, requested):
        if verdicts[variant] == Verdict.INVALID:
            statement += f", but not {variant.name}, which adds the order of each client"
    return statement
