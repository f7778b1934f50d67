"""The `bounded-staleness` checker: reads may lag by a bounded time or number of versions.

Each key is checked independently. Its updates (writes, compare-and-sets, appends and increments)
are totally ordered, and each takes effect at one point between its call and its return.
Indeterminate updates may be omitted. A read is legal

- within the time `bound`, if the version that it saw was the newest at some point between `bound`
  before its call and its return;
- within K `versions`, if the version that it saw was at most K versions behind the newest at some
  point between its call and its return. Equivalently, it was at most K versions behind the newest
  at its call, or newer. (Versions are installed at distinct times, so each intermediate version is
  the newest at some point.)

Without either bound, reads may be arbitrarily stale, but must not return future or unwritten
values. A history is valid if one choice of linearization points makes all reads of a key legal.
Each bound is checked separately. There are no false positives: the actual points of a correct
system are such a choice, and allowing more points, orders and outcomes only makes more histories
valid.

Both bounds reduce to linearizability. A read called at time c satisfies the time bound exactly if
it is linearizable when called at c - bound, so the calls of reads are backdated. The version bound
is linearizability for a model whose reads may return any of the last K + 1 states
(`RecentVersionsModel`). For lists and counters, the version order is known and no search is needed
(monitors/append_only.py, with a slack of K): a read of version p implies only that update p + K + 1
had not taken effect at its call. For a register, the order that the system reports in `position` is
tried first, and a search runs only if that fails.

`monotone` also requires monotonic reads on each node: if one read returns before another is called,
the second must not see an older version. This check, and the staleness statistics in the result's
`data`, cover only keys whose version order is known.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from functools import partial
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.budget import (
    DEFAULT_MEMORY_LIMIT,
    explanation_budget,
    reserve_explanation_time,
)
from weaklink.checker.base.op_queries import MalformedHistoryError, group_by, running_max
from weaklink.checker.base.violation import (
    MAX_PLOTTED_VIOLATIONS,
    Violation,
    build_anomaly,
    make_edge,
    name_calls,
    result_for_invalid_keys,
)
from weaklink.checker.interface import (
    CheckBudget,
    CheckResult,
    CheckStages,
    Detail,
    StagedChecker,
    Verdict,
)
from weaklink.checker.linearizability.decide.monitors import append_only
from weaklink.checker.linearizability.decide.monitors.append_only import StateChain
from weaklink.checker.linearizability.decide.portfolio import (
    KeyDecision,
    KeyVerdict,
    decide_key,
    make_key_verdict,
)
from weaklink.checker.linearizability.decide.scheduler import KeyScheduler
from weaklink.checker.linearizability.decide.search.common import MemoryMeter, SearchProgress
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation, as_op_table
from weaklink.checker.linearizability.prove.key_violation import KeyViolation
from weaklink.checker.linearizability.prove.messages import phrases
from weaklink.checker.linearizability.prove.objects import counters_and_lists
from weaklink.checker.linearizability.prove.provers import ExplainedKey
from weaklink.checker.models.base import OBSERVER, UNKNOWN as UNKNOWN_RESULT, UPDATE, Model
from weaklink.checker.models.kv import KvModel
from weaklink.checker.models.register import CasRegisterModel
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.proof import ProofEdge
from weaklink.checker.proof.rules import Rule
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.base.text import pluralize
from weaklink.harness.history.history import History
from weaklink.harness.history.values import to_json_data, value_key, values_equal
from weaklink.nemesis.recorded.tenures import find_faults_and_tenures

OperationSeq = Sequence[Operation]
# The index of a version, and an operation that wrote or read it.
VersionObservation = tuple[int, Operation]
# Explains an invalid key. It is called only for the first few.
AnomalyFactory = Callable[[CheckBudget], Anomaly]

WRITES_REORDERED = FindingCode.WRITES_REORDERED.rule.reword(
    label="out of order", headline="writes took effect in a different order than they were issued"
)
NON_MONOTONIC_READ = FindingCode.NON_MONOTONIC_READ.rule.reword(
    label="went back", headline="a node went back to an older version"
)

VERSION_NOTE = (
    "Version N is the state of the key after N updates, including those that are not drawn. The "
    "responses show their order."
)


class StalenessBounds(Struct, frozen=True):
    """The allowed staleness of reads. None means unbounded."""

    time: Nanos | None
    versions: int | None
    monotone: bool


class BoundedStalenessChecker(StagedChecker):
    """Checks that reads lag behind writes by at most a given time or number of versions.

    Each key is checked independently, as a register, an append-only list or a counter. Without any
    bound, reads may be arbitrarily stale, but must not return future or unwritten values.

    Args:
        bound: The maximum staleness in nanoseconds, or None for no time bound.
        versions: The maximum staleness in versions, or None for no version bound.
        monotone: Whether successive reads through one node must never see an older version.
        memory_limit: The memory limit for searches, in bytes.
    """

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

    def check_in_stages(self, history: History, budget: CheckBudget) -> CheckStages:
        """Check a history against the staleness bounds.

        Args:
            history: The history to check.
            budget: The time and memory limits.

        Yields:
            The results. The last has staleness statistics in `data`, and an anomaly for each of the
                first few invalid keys.
        """
        if self._bounds.time and not history.is_timed:
            message = "the history has no times, so a bound in time cannot be checked"
            yield CheckResult.unknown(FindingCode.MISSING_FIELD.finding(message, field="time"))
            return
        read_slack = FOREVER if self._bounds.time is None else self._bounds.time
        try:
            encoded = encode_history(history, KvModel(), "key")
            backdated = encode_history(history, KvModel(), "key", read_slack)
        except MalformedHistoryError as error:
            yield CheckResult.unknown(error.finding(history))
            return
        per_key = zip(encoded.keys, encoded.ops_by_key, backdated.ops_by_key, strict=True)
        checks = [_KeyStalenessCheck(history, self._bounds, *entry) for entry in per_key]
        outcomes: dict[int, AnomalyFactory | None] = {}
        jobs = {i: check.decide for i, check in enumerate(checks)}
        scheduler = KeyScheduler(jobs, self._memory_limit, outcomes.__setitem__)
        steps = scheduler.iter_decided(budget)
        if any(outcomes[i] for i in steps):
            finding = FindingCode.NOT_LINEARIZABLE.finding("the staleness bounds do not hold")
            yield replace(CheckResult.invalid(finding), omitted=(Detail.COUNTEREXAMPLE,))
            with reserve_explanation_time(budget):
                deque(steps, maxlen=0)  # Decide the remaining keys.
        invalid = {i: make_anomaly for i in sorted(outcomes) if (make_anomaly := outcomes[i])}
        decided = len(checks) - len(scheduler.undecided)
        data = {
            "keys": len(checks),
            "decided": decided,
            "invalid_keys": [to_json_data(checks[i].name) for i in invalid],
        }
        data |= _staleness_stats(checks, history)
        if invalid:
            budget = explanation_budget(budget, encoded.op_count)
            anomalies = [
                make_anomaly(budget)
                for make_anomaly in list(invalid.values())[:MAX_PLOTTED_VIOLATIONS]
            ]
            result = result_for_invalid_keys(anomalies, len(invalid), data)
            limit = budget.exceeded_limit()
            omitted = (Detail.MINIMIZATION,) if limit else ()
            yield replace(result, omitted=omitted, omitted_because=limit)
        elif not scheduler.undecided:
            yield CheckResult(Verdict.VALID, None, data)
        else:
            assert scheduler.stop_reason is not None
            message = f"{scheduler.stop_reason}: {decided} of {len(checks)} keys decided"
            yield CheckResult.unknown(replace(scheduler.stop_reason, message=message), data)


class _KeyStalenessCheck:
    """The staleness check of one key.

    In `backdated_ops`, the call of each read is moved back by the time bound. `chain` is the
    version order, or None if it is unknown.
    """

    def __init__(
        self,
        history: History,
        bounds: StalenessBounds,
        name: Any,
        ops: OperationSeq,
        backdated_ops: OperationSeq,
    ) -> None:
        self._history = history
        self._bounds = bounds
        self.name = name
        self._ops = ops
        self._backdated_ops = backdated_ops
        self._model = KvModel().specialize([op.f for op in ops])
        self.chain = _find_version_order(self._model, ops, history)
        self.observations = _list_observations(self.chain) if self.chain else []

    def decide(
        self, meter: MemoryMeter, progress: SearchProgress
    ) -> Generator[None, None, AnomalyFactory | None]:
        """Check one key's reads against each staleness bound, yielding between steps.

        Returns None if all bounds hold, and otherwise a function that builds the anomaly for the
        first violated bound. Search memory is charged to `meter`; `progress` is unused.
        """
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
        """Decide whether every read of this key is at most `max_versions` versions out of date."""
        model = self._model
        ops = self._ops
        if append_only.is_applicable(model, ops):
            end = yield from append_only.find_first_violation(model, ops, max_versions)
            return make_key_verdict(as_op_table(ops), end, "append-only")
        if self.chain and append_only.check_real_time_order(self.chain, max_versions) is None:
            return KeyVerdict(True, "positions")
        return (
            yield from decide_key(
                RecentVersionsModel(model, max_versions), drop_uninformative_ops(model, ops), meter
            )
        )

    # Explanations.

    def _explain_time_bound(self, verdict: KeyVerdict, budget: CheckBudget) -> Anomaly:
        """Build the anomaly for a key whose reads are illegal even with the allowed time lag."""
        history = self._history
        bound = self._bounds.time
        if bound is None:
            return self._explain_key(self._model, self._backdated_ops, verdict, budget)
        stale_suffix = f", more than {format_duration(bound)} earlier"
        base_anomaly = self._explain_key(
            self._model, self._backdated_ops, verdict, budget, stale_suffix
        )
        reads = {history.op_index(op.op_id) for op in self._ops if op.f == "read"}
        allowance = f" Reads may be only {format_duration(bound)} behind."
        edges = tuple(
            replace(edge, reason=edge.reason + allowance)
            if edge.kind == "rt" and edge.target.op in reads
            else edge
            for edge in base_anomaly.proof.cycle
        )
        sentence = (
            f"{base_anomaly.description}; reads may be at most {format_duration(bound)} behind"
        )
        return replace(
            base_anomaly, description=sentence, proof=replace(base_anomaly.proof, edges=edges)
        )

    def _explain_version_bound(
        self, verdict: KeyVerdict, max_versions: int, budget: CheckBudget
    ) -> Anomaly:
        """Build the anomaly for a key that violates the limit of `max_versions` versions of lag."""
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
            argument = (
                f"A read may lag by {pluralize(max_versions, 'version')}. In every order of the "
                "key's updates that fits their times and results, some read lags by more."
            )
            return replace(
                base_anomaly,
                description=f"{base_anomaly.description}; {limit_text}",
                proof=replace(base_anomaly.proof, notes=(argument, *base_anomaly.proof.notes)),
            )

        newer, older = conflict.ops[:2]  # `newer` returned before `older` was called.
        if older.f != "read":
            last = max(newer, older, key=lambda op: op.ret if op.is_certain else -1)
            message = counters_and_lists.describe_inversion(self._history, conflict, last)
            first, second = self._name_ops(newer, older)
            argument = (
                f"{first} finished before {second} began, and only reads may lag. So {second} had "
                f"to come after {first}, but the order of the versions puts it before."
            )
            return self._build_rule_anomaly(
                WRITES_REORDERED, message, last, conflict.ops, conflict.kind, argument
            )

        lag = next(lag for lag in _find_lagging_reads(self.observations) if lag.read == older)
        lag_text = f"{pluralize(lag.versions, 'version')} behind, but {limit_text}"
        first, second = self._name_ops(lag.newest, older)
        version = next(version for version, op in self.observations if op == older)
        newest_version = version + lag.versions
        argument = (
            f"{first} shows that the key had reached version {newest_version}, and it finished "
            f"before {second} began. So {second} had to return version "
            f"{newest_version - max_versions} or a later one. It returned version {version}, "
            f"which is {lag.versions} behind."
        )
        message = f"{phrases.format_after(self._history, older, lag.newest)}: {lag_text}"
        rule = FindingCode.TOO_MANY_VERSIONS_BEHIND.rule.reword(
            label="too far behind", headline=f"a read was {lag_text}"
        )
        return self._build_rule_anomaly(rule, message, older, [lag.newest], conflict.kind, argument)

    def _name_ops(self, *ops: Operation) -> list[str]:
        return name_calls(*(phrases.get_call(self._history, op.op_id) for op in ops))

    def _explain_non_monotonic(self, lag: ReadLag, budget: CheckBudget) -> Anomaly:
        """Build the anomaly for a read that saw older data than an earlier read on its node."""
        prefix = phrases.format_after(self._history, lag.read, lag.newest)
        message = f"{prefix}: the node went back to an older version"
        newer = phrases.get_call(self._history, lag.newest.op_id)
        older = phrases.get_call(self._history, lag.read.op_id)
        first, second = name_calls(newer, older)
        versions = {op.op_id: version for version, op in self.observations}
        newer_version = versions[lag.newest.op_id]
        older_version = versions[lag.read.op_id]
        reason = (
            f"{second} returned version {older_version} of the key, and {first} version "
            f"{newer_version}. Both read through one node, which must never go back, so {second} "
            "must come first."
        )
        edges = (
            make_edge(newer, older, "rt", f"{first} finished before {second} began."),
            make_edge(older, newer, "older", reason),
        )
        return self._build_rule_anomaly(
            NON_MONOTONIC_READ, message, lag.read, [lag.newest], edges=edges
        )

    def _explain_key(
        self,
        model: Model,
        ops: OperationSeq,
        verdict: KeyVerdict,
        budget: CheckBudget,
        stale_suffix: str = "",
    ) -> Anomaly:
        """Build the anomaly that shows why `ops` are not linearizable under `model`."""
        violation = KeyViolation(self._history, model, ops, verdict, budget, stale_suffix)
        return ExplainedKey(self.name, violation).add_details()

    def _build_rule_anomaly(
        self,
        rule: Rule,
        message: str,
        culprit: Operation,
        others: Sequence[Operation],
        kind: str = "",
        argument: str = "",
        edges: Sequence[ProofEdge] = (),
    ) -> Anomaly:
        """Build the anomaly in which `culprit` violates `rule`, with an argument or a cycle."""
        history = self._history
        culprit_call, *related = (phrases.get_call(history, op.op_id) for op in (culprit, *others))
        shown_ids = {op.op_id for op in (culprit, *others)}
        versions = [
            (history.op_index(op.op_id), f"version {version}")
            for version, op in self.observations
            if op.op_id in shown_ids
        ]
        violation = Violation(
            rule,
            message,
            culprit_call,
            related,
            edges,
            kind=kind,
            position_labels=versions,
            notes=[argument, VERSION_NOTE] if argument else [VERSION_NOTE],
        )
        return build_anomaly(history, violation, find_faults_and_tenures(history))


def _find_version_order(model: Model, ops: OperationSeq, history: History) -> StateChain | None:
    """Return the order of a key's versions, or None if it is unknown."""
    if append_only.is_applicable(model, ops):
        chain = append_only.build_chain(model, ops)
        return chain if isinstance(chain, StateChain) else None
    return chain_from_positions(model, ops, history)


# Staleness measurements, for keys with a known version order.


class ReadLag(Struct, frozen=True):
    """A stale read, and the evidence among operations that returned before it was called.

    Attributes:
        read: The stale read.
        versions: The number of versions by which it lagged.
        first_newer: The first operation that wrote or read a newer version.
        newest: The operation that wrote or read the newest version.
    """

    read: Operation
    versions: int
    first_newer: Operation
    newest: Operation


def _list_observations(chain: StateChain) -> list[VersionObservation]:
    """Return a `(version number, operation)` pair for each completed read and write."""
    reads = [(version, op) for version, ops in chain.readers.items() for op in ops]
    completed = (entry for entry in (*reads, *chain.writers.items()) if entry[1].is_certain)
    return sorted(completed, key=lambda entry: entry[1].ret)


def _find_lagging_reads(observations: Sequence[VersionObservation]) -> Iterator[ReadLag]:
    """Yield each stale read, with the number of versions by which the read lags.

    A read is stale if another operation had already read or written a newer version when the read
    began. `observations` are `(version number, operation)` pairs, sorted by return time.
    """
    maxima = running_max(observations, lambda entry: entry[0])
    for version, read in observations:
        if read.f != "read":
            continue
        returned_count = bisect_left(observations, read.call, key=lambda entry: entry[1].ret)
        first_newer = bisect_right(maxima, version, key=lambda entry: entry[0])
        if first_newer < returned_count:
            newest_version, newest = maxima[returned_count - 1]
            yield ReadLag(read, newest_version - version, maxima[first_newer][1], newest)


def _find_non_monotonic_read(
    observations: Sequence[VersionObservation], history: History
) -> ReadLag | None:
    """Return the first read that saw an older version than an earlier read on the same node."""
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
    """Count the stale reads on all keys, and measure the worst lag in versions and in time."""
    lags = [lag for check in checks for lag in _find_lagging_reads(check.observations)]
    events = history.ops
    partner = history.partner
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


# The version order of a register, as the system reports it in the `position` of each response.


def chain_from_positions(model: Model, ops: OperationSeq, history: History) -> StateChain | None:
    """Return the order of a register's versions, as the system under test reported it.

    Each response may carry a `position`: a sequence number that the system assigned, such as a log
    index. An indeterminate write is placed where its value was first read.

    Returns None if the written values are not unique, or if positions are missing or inconsistent.
    The order is only the system's claim, so it can prove a history valid, but never invalid.
    """
    if type(model) is not CasRegisterModel:
        return None
    writes = {value_key(op.written_value): op for op in ops if op.f in ("write", "cas")}
    if len(writes) != sum(op.f in ("write", "cas") for op in ops) or value_key(None) in writes:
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
            write_positions[value_key(op.written_value)] = position
        else:
            value = value_key(op.result)
            read_positions[value] = min(position, read_positions.get(value, position))

    read_positions.pop(value_key(None), None)
    sort_keys = {
        **{value: (position, 1) for value, position in read_positions.items()},
        **{value: (position, 0) for value, position in write_positions.items()},
    }
    is_known = sort_keys.keys() <= writes.keys() and len(set(sort_keys.values())) == len(sort_keys)
    if not is_known:
        return None
    return _build_chain(ops, writes, sorted(sort_keys, key=lambda value: sort_keys[value]))


def _build_chain(
    ops: OperationSeq, writes: dict[Any, Operation], order: list[Any]
) -> StateChain | None:
    """Match each version of a register with the operations that wrote and read it.

    `order` lists the written values, oldest first, and `writes` maps each to its write. Returns
    None if a compare-and-set does not directly follow its expected value, or if a failed one
    observed its expected value.
    """
    versions = {value: version for version, value in enumerate([value_key(None), *order])}
    for op in writes.values():
        version = versions.get(value_key(op.written_value))
        if op.f == "cas" and version and versions.get(value_key(op.value[0])) != version - 1:
            return None
    readers: dict[int, list[Operation]] = {}
    for op in ops:
        if op.is_certain and op.f in ("read", "refused") and op.result is not UNKNOWN_RESULT:
            if op.f == "refused" and values_equal(op.value[0], op.result):
                return None
            readers.setdefault(versions[value_key(op.result)], []).append(op)
    return StateChain({versions[value]: writes[value] for value in order}, readers)


class RecentVersionsModel(Model):
    """Wraps a model so that a read may return any of the last `versions` + 1 states.

    The state is a tuple of recent states, newest last. Other operations apply to the newest.
    """

    def __init__(self, model: Model, versions: int) -> None:
        self._model = model
        self._versions = versions
        self.operations = model.operations

    def initial(self) -> Any:
        """Return a tuple that holds only the initial state of the wrapped model.

        This model's state is a tuple of the wrapped model's most recent states.
        """
        return (self._model.initial(),)

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Apply an operation to the tuple of recent states; return None if it is illegal.

        A read may match any of those states. Other operations apply to the newest.
        """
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
        """Return whether an operation is read-only (OBSERVER) or changes the state (UPDATE).

        Reads and failed compare-and-sets are read-only. A write is never classified as a full
        overwrite (BLIND), because earlier values remain readable.
        """
        is_observer = f in ("read", "refused")
        return OBSERVER if is_observer else UPDATE


def drop_uninformative_ops(model: Model, ops: OperationSeq) -> list[Operation]:
    """Return `ops` without the operations that say nothing about how stale a read is.

    Two kinds of operation are dropped:

    - A failed compare-and-set that did not report the value that it found.
    - An indeterminate register write whose value was never observed. Such a write may not have
    happened, and including it could only make reads staler.
    """
    useful = [op for op in ops if not (op.f == "refused" and op.result is UNKNOWN_RESULT)]
    if type(model) is not CasRegisterModel:
        return useful
    seen_values = {
        value_key(op.result) for op in useful if op.is_certain and op.f in ("read", "refused")
    }
    seen_values |= {value_key(op.value[0]) for op in useful if op.f == "cas"}
    return [op for op in useful if op.is_certain or value_key(op.written_value) in seen_values]
