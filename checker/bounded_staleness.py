"""The checker `bounded-staleness`: reads may be behind, by so many versions or so much time.

Each key by itself. Its changes (writes, compare-and-sets, appends, increments) have an order, each
taking effect at one moment between its call and its return; those without an answer may be left
out. A read is right

- within `bound`, if what it saw was the newest at some moment from `bound` before its call to its
  return;
- within `versions` K, if what it saw was at most K versions older than the newest at some moment
  from its call to its return, which says the same as: at most K older than what was the newest when
  it was called, or newer. (Versions follow one another at different moments, so at some moment
  between the two every step between is the newest.)

With neither, reads may be as old as they like, but not from the future, nor of what nobody wrote.
A history is valid if there are such moments, the same for all reads of a key; each bound is judged
by itself. So a correct system is never accused: its own moments are such ones, whatever is not
known, and to allow more moments, orders and outcomes only makes more histories valid.

Both come down to linearizability. In time: what is asked of a read called at c within `bound` is
what linearizability asks of one called at c - bound, so the reads' calls are moved to there. In
versions: it is linearizability for a model whose reads may be answered from any of the last K + 1
states (`RecentVersionsModel`). For lists and counters the order is known and no search is
needed (monitors/append_only.py, with K as slack): a read at place p says that the change at p + K
+ 1 was not there at its call, and nothing else. A register's order is tried as the system tells it
(`position`); only where that does not do there is a search.

`monotone` asks in addition that reads through one node do not go back: of two of which the first
had returned before the second was called, the second sees no older version. It is judged where the
order is known. Result.data counts how far behind the reads were, where the order is known.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Generator, Iterator, Sequence
from functools import partial
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.budget import DEFAULT_MEMORY_LIMIT
from weaklink.checker.base.op_queries import MalformedHistoryError, group_by, running_max
from weaklink.checker.base.violation import (
    MAX_PLOTTED_VIOLATIONS,
    ConsistencyRule,
    Violation,
    build_anomaly,
    result_for_invalid_keys,
)
from weaklink.checker.linearizability.dispatch.portfolio import (
    KeyDecision,
    KeyVerdict,
    decide_key,
    make_key_verdict,
)
from weaklink.checker.linearizability.dispatch.scheduler import KeyScheduler
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation, as_op_table
from weaklink.checker.linearizability.explain.counterexample import (
    ViolationExplanation,
    real_time_edge,
)
from weaklink.checker.linearizability.explain.explain import explain_key, to_history_edges
from weaklink.checker.linearizability.explain.messages import counters_and_lists, phrases
from weaklink.checker.linearizability.monitors import append_only
from weaklink.checker.linearizability.monitors.append_only import StateChain
from weaklink.checker.linearizability.search.common import MemoryMeter, SearchProgress
from weaklink.checker.models.base import (
    OBSERVER,
    UNKNOWN as UNKNOWN_RESULT,
    UPDATE,
    Model,
    strict_key,
)
from weaklink.checker.models.kv import KvModel
from weaklink.checker.models.register import CasRegisterModel
from weaklink.harness.analysis.fault_intervals import find_fault_and_epoch_intervals
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.contracts.checker import Anomaly, CheckBudget, CheckResult, Verdict
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.history.history import History

OperationSeq = Sequence[Operation]
# the place of a version in its order, and who wrote or saw it
VersionObservation = tuple[int, Operation]
# tells what is wrong with a key; only a few are asked to
AnomalyFactory = Callable[[CheckBudget], Anomaly]

WRITES_REORDERED = ConsistencyRule(
    FindingCode.WRITES_REORDERED,
    "out of order",
    "writes took effect in another order than they were made",
)
NON_MONOTONIC_READ = ConsistencyRule(
    FindingCode.NON_MONOTONIC_READ, "went back", "a node went back to an older version"
)


class StalenessBounds(Struct, frozen=True):
    """What reads may be behind; None where it does not matter."""

    time: Nanos | None
    versions: int | None
    monotone: bool


class BoundedStalenessChecker:
    """The checker. `bound` is in ns; `monotone` also asks that no node's reads go back."""

    name = "bounded-staleness"

    def __init__(
        self,
        *,
        bound: Nanos | None = None,
        versions: int | None = None,
        monotone: bool = False,
        memory_limit: int = DEFAULT_MEMORY_LIMIT,
    ) -> None:
        self._bounds = StalenessBounds(bound, versions, monotone)
        self._memory_limit = memory_limit

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Valid, invalid with an anomaly for each of the first bad keys, or unknown."""
        read_slack = FOREVER if self._bounds.time is None else self._bounds.time
        try:
            encoded = encode_history(history, KvModel(), "key")
            backdated = encode_history(history, KvModel(), "key", read_slack)
        except MalformedHistoryError as error:
            return CheckResult.unknown(error.finding())
        per_key = zip(encoded.keys, encoded.ops_by_key, backdated.ops_by_key, strict=True)
        checks = [_KeyStalenessCheck(history, self._bounds, *entry) for entry in per_key]
        outcomes: dict[int, AnomalyFactory | None] = {}
        jobs = {i: check.decide for i, check in enumerate(checks)}
        scheduler = KeyScheduler(jobs, self._memory_limit, outcomes.__setitem__)
        scheduler.run(budget)
        invalid = {i: make_anomaly for i in sorted(outcomes) if (make_anomaly := outcomes[i])}
        decided = len(checks) - len(scheduler.undecided)
        data = {
            "keys": len(checks),
            "decided": decided,
            "invalid_keys": [checks[i].name for i in invalid],
        }
        data |= _staleness_stats(checks, history)
        if invalid:
            anomalies = [
                make_anomaly(budget)
                for make_anomaly in [*invalid.values()][:MAX_PLOTTED_VIOLATIONS]
            ]
            return result_for_invalid_keys(anomalies, len(invalid), data)
        if not scheduler.undecided:
            return CheckResult(Verdict.VALID, None, data)
        assert scheduler.stop_reason is not None
        message = f"{scheduler.stop_reason}: {decided} of {len(checks)} keys decided"
        return CheckResult.unknown(replace(scheduler.stop_reason, message=message), data)


class _KeyStalenessCheck:
    """One key's tasks. In `stretched` the reads are called as much earlier as they may be behind.
    `chain` is the order of its versions, where that is known."""

    def __init__(
        self,
        history: History,
        bounds: StalenessBounds,
        name: Any,
        ops: OperationSeq,
        backdated_ops: OperationSeq,
    ) -> None:
        self._history, self._bounds, self.name = history, bounds, name
        self._ops, self._backdated_ops = ops, backdated_ops
        self._model = KvModel().specialize([op.f for op in ops])
        self.chain = _find_version_order(self._model, ops, history)
        self.observations = _list_observations(self.chain) if self.chain else []

    def decide(
        self, meter: MemoryMeter, progress: SearchProgress
    ) -> Generator[None, None, AnomalyFactory | None]:
        """Judge the key by each bound in turn, up to the first that it breaks."""
        verdict = yield from decide_key(self._model, self._backdated_ops, meter)
        if not verdict.valid:
            return partial(self._explain_time_bound, verdict)
        if (max_versions := self._bounds.versions) is not None:
            verdict = yield from self._decide_versions(max_versions, meter)
            if not verdict.valid:
                return partial(self._explain_version_bound, verdict, max_versions)
        if self._bounds.monotone and (
            regression := _find_non_monotonic_read(self.observations, self._history)
        ):
            return partial(self._explain_non_monotonic, regression)
        return None

    def _decide_versions(self, max_versions: int, meter: MemoryMeter) -> KeyDecision:
        model, ops = self._model, self._ops
        if append_only.is_applicable(model, ops):
            end = yield from append_only.find_first_violation(model, ops, max_versions)
            return make_key_verdict(as_op_table(ops), end, "growing")
        if self.chain and append_only.check_real_time_order(self.chain, max_versions) is None:
            return KeyVerdict(True, "positions")
        return (
            yield from decide_key(
                RecentVersionsModel(model, max_versions), drop_uninformative_ops(model, ops), meter
            )
        )

    # --- words and pictures

    def _explain_time_bound(self, verdict: KeyVerdict, budget: CheckBudget) -> Anomaly:
        """What is told of the stretched history, with the bound in it."""
        history, bound = self._history, self._bounds.time
        if bound is None:
            return self._explain_key(self._model, self._backdated_ops, verdict, budget)
        stale_suffix = f", more than {format_duration(bound)} earlier"
        base_anomaly = self._explain_key(
            self._model, self._backdated_ops, verdict, budget, stale_suffix
        )
        reads = {history.op_index(op.op_id) for op in self._ops if op.f == "read"}
        label = f"had returned more than {format_duration(bound)} before"
        edges = tuple(
            replace(edge, label=label) if edge.kind == "rt" and edge.target in reads else edge
            for edge in base_anomaly.edges
        )
        sentence = f"{base_anomaly.description}; at most {format_duration(bound)} behind is allowed"
        return replace(base_anomaly, description=sentence, edges=edges)

    def _explain_version_bound(
        self, verdict: KeyVerdict, max_versions: int, budget: CheckBudget
    ) -> Anomaly:
        limit_text = (
            f"{pluralize(max_versions, 'version')} {'is' if max_versions == 1 else 'are'} allowed"
        )
        conflict = (
            append_only.check_real_time_order(self.chain, max_versions) if self.chain else None
        )
        if conflict is None:
            ops = drop_uninformative_ops(self._model, self._ops)
            base_anomaly = self._explain_key(
                RecentVersionsModel(self._model, max_versions), ops, verdict, budget
            )
            return replace(base_anomaly, description=f"{base_anomaly.description}; {limit_text}")
        last = max(conflict.ops[:2], key=lambda op: op.ret if op.is_certain else -1)
        explanation = counters_and_lists.explain_violation(self._history, conflict, last)
        if conflict.ops[1].f != "read":
            return self._build_rule_anomaly(WRITES_REORDERED, explanation, last)
        count = next(
            lag.versions
            for lag in _find_lagging_reads(self.observations)
            if lag.read == conflict.ops[1]
        )
        lag_text = f"{pluralize(count, 'version')} behind, where {limit_text}"
        explanation = replace(explanation, sentence=f"{explanation.sentence}: {lag_text}")
        return self._build_rule_anomaly(
            ConsistencyRule(
                FindingCode.TOO_MANY_VERSIONS_BEHIND, "too far behind", f"a read was {lag_text}"
            ),
            explanation,
            conflict.ops[1],
        )

    def _explain_non_monotonic(self, lag: ReadLag, budget: CheckBudget) -> Anomaly:
        prefix = phrases.format_after(self._history, lag.read, lag.newest)
        message = f"{prefix}: the node went back to an older version"
        explanation = ViolationExplanation(
            NON_MONOTONIC_READ.code,
            (lag.newest, lag.read),
            (real_time_edge(lag.newest.op_id, lag.read.op_id),),
            message,
        )
        return self._build_rule_anomaly(NON_MONOTONIC_READ, explanation, lag.read)

    def _explain_key(
        self,
        model: Model,
        ops: OperationSeq,
        verdict: KeyVerdict,
        budget: CheckBudget,
        stale_suffix: str = "",
    ) -> Anomaly:
        return explain_key(self._history, model, self.name, ops, verdict, budget, stale_suffix)

    def _build_rule_anomaly(
        self, rule: ConsistencyRule, explanation: ViolationExplanation, culprit: Operation
    ) -> Anomaly:
        history = self._history
        culprit_call, *related = (
            phrases.get_call(history, op.op_id) for op in (culprit, *explanation.ops)
        )
        edges = to_history_edges(history, explanation.edges)
        violation = Violation(
            rule, explanation.sentence, culprit_call, related, edges, kind=explanation.kind
        )
        return build_anomaly(history, violation, find_fault_and_epoch_intervals(history))


def _find_version_order(model: Model, ops: OperationSeq, history: History) -> StateChain | None:
    """The order of a key's versions where it is known."""
    if append_only.is_applicable(model, ops):
        chain = append_only.build_chain(model, ops)
        return chain if isinstance(chain, StateChain) else None
    return chain_from_positions(model, ops, history)


# How far behind reads were, where the order of a key's versions is known.


class ReadLag(Struct, frozen=True):
    """A read that was so many `versions` behind. Of the operations that had returned before it was
    called, `first_newer` was the first to show a newer version, and `newest` showed the newest."""

    read: Operation
    versions: int
    first_newer: Operation
    newest: Operation


def _list_observations(chain: StateChain) -> list[VersionObservation]:
    """The operations that were answered, by their returns."""
    reads = [(version, op) for version, ops in chain.readers.items() for op in ops]
    completed = (entry for entry in (*reads, *chain.writers.items()) if entry[1].is_certain)
    return sorted(completed, key=lambda entry: entry[1].ret)


def _find_lagging_reads(observations: Sequence[VersionObservation]) -> Iterator[ReadLag]:
    """The reads among these that are behind another of them, by their returns."""
    maxima = running_max(observations, lambda entry: entry[0])
    for version, read in (entry for entry in observations if entry[1].f == "read"):
        returned_count = bisect_left(observations, read.call, key=lambda entry: entry[1].ret)
        first_newer = bisect_right(maxima, version, key=lambda entry: entry[0])
        if first_newer < returned_count:
            newest_version, newest = maxima[returned_count - 1]
            yield ReadLag(read, newest_version - version, maxima[first_newer][1], newest)


def _find_non_monotonic_read(
    observations: Sequence[VersionObservation], history: History
) -> ReadLag | None:
    """The first read that is behind an earlier read through the same node."""
    reads = (entry for entry in observations if entry[1].f == "read")
    by_node = group_by(reads, lambda entry: history.ops[history.partner[entry[1].op_id]].node)
    lags = (
        lag
        for node, node_reads in by_node.items()
        if node is not UNSET
        for lag in _find_lagging_reads(node_reads)
    )
    return min(lags, key=lambda lag: lag.read.ret, default=None)


def _staleness_stats(checks: Sequence[_KeyStalenessCheck], history: History) -> dict[str, Any]:
    lags = [lag for check in checks for lag in _find_lagging_reads(check.observations)]
    events, partner = history.ops, history.partner
    lags_ns = (
        events[lag.read.op_id].time - events[partner[lag.first_newer.op_id]].time for lag in lags
    )
    return {
        "keys_with_known_order": sum(check.chain is not None for check in checks),
        "reads": sum(op.f == "read" for check in checks for _, op in check.observations),
        "stale_reads": len(lags),
        "versions_behind": max((lag.versions for lag in lags), default=0),
        "ms_behind": round(max(lags_ns, default=0) / 1e6, 3),
    }


# A register's versions in the order that its system says: `position` in every answer.


def chain_from_positions(model: Model, ops: OperationSeq, history: History) -> StateChain | None:
    """The chain of a register with unique values, by the positions of its answers; a write without
    an answer stands where it was first seen. None where they do not say, or cannot be: the order
    is the system's word, and a reason to believe a history, not to disbelieve it."""
    if type(model) is not CasRegisterModel:
        return None
    writes = {strict_key(w.written_value): w for w in ops if w.f in ("write", "cas")}
    if len(writes) != sum(w.f in ("write", "cas") for w in ops) or strict_key(None) in writes:
        return None
    write_positions: dict[Any, int] = {}
    read_positions: dict[Any, int] = {}
    for op in ops:
        if not op.is_certain or (op.f == "refused" and op.result is UNKNOWN_RESULT):
            continue
        position = history.ops[history.partner[op.op_id]].position
        if type(position) is not int:
            return None
        if op.f in ("write", "cas"):
            write_positions[strict_key(op.written_value)] = position
        else:
            value = strict_key(op.result)
            read_positions[value] = min(position, read_positions.get(value, position))
    read_positions.pop(strict_key(None), None)
    sort_keys = {
        **{v: (position, 1) for v, position in read_positions.items()},
        **{v: (position, 0) for v, position in write_positions.items()},
    }
    is_known = sort_keys.keys() <= writes.keys() and len(set(sort_keys.values())) == len(sort_keys)
    return (
        _build_chain(ops, writes, sorted(sort_keys, key=lambda v: sort_keys[v]))
        if is_known
        else None
    )


def _build_chain(
    ops: OperationSeq, writes: dict[Any, Operation], order: list[Any]
) -> StateChain | None:
    """The chain of the values in this order, unless a compare-and-set is not next to what it
    compared with."""
    versions = {value: version for version, value in enumerate([strict_key(None), *order])}
    for op in writes.values():
        version = versions.get(strict_key(op.written_value))
        if op.f == "cas" and version and versions.get(strict_key(op.value[0])) != version - 1:
            return None
    readers: dict[int, list[Operation]] = {}
    for op in ops:
        if op.is_certain and op.f in ("read", "refused") and op.result is not UNKNOWN_RESULT:
            if op.f == "refused" and strict_key(op.value[0]) == strict_key(op.result):
                return None
            readers.setdefault(versions[strict_key(op.result)], []).append(op)
    return StateChain({versions[value]: writes[value] for value in order}, readers)


# A model whose reads may see one of the last few states.


class RecentVersionsModel(Model):
    """Another model, of which a read may be answered from any of the last `versions` + 1 states.
    All other operations work on the newest."""

    def __init__(self, model: Model, versions: int) -> None:
        self._model, self._versions = model, versions
        self.operations = model.operations

    def initial(self) -> Any:
        """The one state before anything has happened."""
        return (self._model.initial(),)

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The last states after an operation, the newest last."""
        if f == "read":
            is_legal = any(
                self._model.step(past_state, f, value, result) is not None for past_state in state
            )
            return state if is_legal else None
        next_state = self._model.step(state[-1], f, value, result)
        if next_state is None or self.kind(f, value, result) == OBSERVER:
            return state if next_state is not None else None
        return (*state, next_state)[-self._versions - 1 :]

    def kind(self, f: str, value: Any, result: Any) -> int:
        """No write is blind: what was there before can still be read."""
        is_observer = f in ("read", "refused")
        return OBSERVER if is_observer else UPDATE


def drop_uninformative_ops(model: Model, ops: OperationSeq) -> list[Operation]:
    """The tasks that can make a difference. A refused compare-and-set that does not say what it saw
    says nothing here. A write of a register that has no answer, and whose value nobody saw, may not
    have happened; that it did could only make reads staler."""
    useful = [op for op in ops if not (op.f == "refused" and op.result is UNKNOWN_RESULT)]
    if type(model) is not CasRegisterModel:
        return useful
    seen_values = {
        strict_key(op.result) for op in useful if op.is_certain and op.f in ("read", "refused")
    }
    seen_values |= {strict_key(op.value[0]) for op in useful if op.f == "cas"}
    return [op for op in useful if op.is_certain or strict_key(op.written_value) in seen_values]
