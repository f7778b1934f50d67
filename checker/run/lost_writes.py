"""The checker `lost-writes`: count acknowledged set elements that are missing or duplicated.

It also counts the elements that are present after an acknowledged remove.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence, Set
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.loss_age import CrashTimeline, LossAge
from weaklink.checker.base.op_queries import (
    collect_distinct_integers,
    filter_calls,
    group_by,
    group_by_key,
    ok_calls,
)
from weaklink.checker.base.violation import (
    Violation,
    describe_unexpected_element,
    make_edge,
    make_missed_element_cycle,
    name_calls,
    result_from_violations,
)
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.symptoms import CAUSE_FIELD
from weaklink.harness.analysis.replica_lag import (
    LAG_REMEDY,
    SetProgress,
    is_delayed,
    list_late_set_reads,
)
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.base.text import join_truncated, join_with_conjunction, pluralize
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import value_key


class _AnomalousElement(Struct, frozen=True):
    """An element of the set `key` that is missing, unexpected, duplicated or resurrected.

    Attributes:
        add: The add of the element, if any. It has failed if the element is unexpected.
        reads: The reads that show the anomaly.
        acked_at: When the add of a missing element or the remove of a resurrected one was
            acknowledged, or -1.
        remove: The remove of a resurrected element.
    """

    key: str
    value: Any
    add: Call | None = None
    reads: Sequence[Call] = ()
    acked_at: Nanos = -1
    remove: Call | None = None


class LostWritesChecker:
    """Jepsen's set test, with counts of the lost and duplicated elements.

    A final read is a node's last read of a set, if it starts after all adds and removes have
    completed. Each node counts, whatever the other nodes hold. Each element is added once, so:

    - An acknowledged element must be in every final read, unless a remove may have taken effect.
    - It must be in none if an acknowledged remove began after the add had completed.
    - No read may return it twice, unless `allow_duplicates` is set.

    With `max_loss_age`, a crash may lose an add or a remove of at most that age, as loss_age.py
    defines it. The final reads of all nodes must still agree on the element.

    If only nodes that were still catching up are wrong about an element, the verdict is unknown.
    docs/verdicts.md defines that, under "Replicas that lag".

    The result's `data` counts elements over all keys:

    - `acknowledged`: the add was ok, and the element must still be present.
    - `lost`: absent from every final read.
    - `missing`: absent from some nodes only, by node.
    - `recovered`: present, although the add was indeterminate.
    - `unexpected`: present, although the add failed or was never invoked.
    - `duplicated`: returned more than once by one read.

    If the history has removes, there are also:

    - `removed`: the element must be absent.
    - `resurrected`: it is in a final read nevertheless.

    With `max_loss_age`, `allowed_losses` counts the lost updates that were recent enough. They are
    not in `lost` or `resurrected`.

    If earlier reads lacked acknowledged elements, a valid result also has `stale_reads`.
    """

    name = "lost-writes"

    def __init__(
        self, *, allow_duplicates: bool = False, max_loss_age: Nanos | None = None
    ) -> None:
        self._allow_duplicates = allow_duplicates
        self._max_loss_age = max_loss_age

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that no acknowledged set element was lost, and none was duplicated or invented.

        The verdict is unknown if a set was not read after its last add.
        """
        adds = filter_calls(history.calls, "add")
        removes = group_by(
            filter_calls(history.calls, "remove"), lambda call: value_key(call.invoke.key)
        )
        late_by_key = group_by(
            list_late_set_reads(history), lambda call: value_key(call.invoke.key)
        )
        reads = group_by(
            ok_calls(history.calls, "elements"), lambda call: value_key(call.invoke.key)
        )
        changing = {node for node, state in history.node_states.items() if state.is_changing}
        lost = list[_AnomalousElement]()
        unexpected = list[_AnomalousElement]()
        duplicated = list[_AnomalousElement]()
        resurrected = list[_AnomalousElement]()
        missing: dict[str, list[_AnomalousElement]] = {}
        acknowledged = recovered = removed_count = 0
        stale_reads = 0
        behind = set[str]()
        allowance = _LossAllowance(history, self._max_loss_age)

        for key_adds in group_by_key(adds):
            key = key_adds[0].invoke.key
            name = "" if key is UNSET else str(key)
            key_reads = reads.get(value_key(key), [])
            late_reads = late_by_key.get(value_key(key), [])
            final_reads = {read.served_by: read for read in late_reads}
            if not final_reads.keys() - changing:
                message = f"set {name} was not read after all updates had completed"
                return CheckResult.unknown(FindingCode.NO_FINAL_READ.finding(message, key=name))

            seen = {node: set(_element_keys(read)) for node, read in final_reads.items()}
            acked = {value_key(call.invoke.value): call for call in key_adds if call.is_ok}
            key_removes = _select_effective_removes(acked, removes.get(value_key(key), []))
            removable = {value_key(call.invoke.value) for call in key_removes}
            lagging = changing | _find_lagging_nodes(history, late_reads, removable)
            kept = {value: add for value, add in acked.items() if value not in removable}
            observed = set().union(*seen.values())
            allowed = allowance.select({value: kept[value] for value in kept.keys() - observed})
            kept = {value: add for value, add in kept.items() if value not in allowed}
            for value, add in kept.items():
                lacking = [node for node in seen if value not in seen[node]]
                element = _AnomalousElement(
                    name, value, add, [final_reads[node] for node in lacking], add.end_time
                )
                if len(lacking) == len(seen):
                    lost.append(element)
                    continue
                for node in lacking:
                    if node in lagging:
                        behind.add(node)
                    else:
                        missing.setdefault(node or "a node", []).append(element)

            removed = _find_final_removes(acked, key_removes)
            everywhere = observed.intersection(*seen.values())
            allowed = allowance.select(
                {value: removed[value] for value in everywhere & removed.keys()}
            )
            removed = {value: remove for value, remove in removed.items() if value not in allowed}
            returned, slow_nodes = _find_resurrected(name, acked, removed, final_reads, lagging)
            resurrected += returned
            behind |= slow_nodes
            removed_count += len(removed)

            possible = {value_key(call.invoke.value) for call in key_adds if not call.is_failed}
            failed = {value_key(call.invoke.value): call for call in key_adds if call.is_failed}
            read_by_value = {value: final_reads[node] for node in seen for value in seen[node]}
            unexpected += [
                _AnomalousElement(name, value, failed.get(value), [read_by_value[value]])
                for value in sorted(observed - possible, key=repr)
            ]
            repeats, stale_count = _scan_reads(key_reads, kept.values())
            duplicated += [
                _AnomalousElement(name, value, acked.get(value), [read])
                for value, read in repeats.items()
            ]
            stale_reads += stale_count
            acknowledged += len(kept)
            recovered += len((observed & possible) - acked.keys())

        data: dict[str, Any] = {
            "acknowledged": acknowledged,
            "lost": len(lost),
            "missing": {node: len(elements) for node, elements in sorted(missing.items())},
            "recovered": recovered,
            "unexpected": len(unexpected),
            "duplicated": len(duplicated),
        }

        if removes:
            data |= {"removed": removed_count, "resurrected": len(resurrected)}

        violations, causes = _explain_absent(lost, missing, acknowledged)
        causes += allowance.describe_rejected_losses()
        if resurrected:
            violations.append(_explain_resurrected(resurrected, removed_count))
            causes.append(f"{violations[-1].rule.headline}: {_format_elements(resurrected)}")
        violations = violations[:1]  # One lost part of a log can cause all of these.
        if unexpected:
            violations.append(_explain_unexpected(unexpected))
            causes.append(violations[-1].message)
        if duplicated and not self._allow_duplicates:
            subject = "element is" if len(duplicated) == 1 else "elements are"
            headline = f"{len(duplicated):,} {subject} present more than once"
            causes.append(f"{headline}: {_format_elements(duplicated)}")
            violations.append(
                _explain_duplicate(
                    headline, min(duplicated, key=lambda element: element.reads[0].invoke.index)
                )
            )

        no_adds = FindingCode.NO_SUCCESSFUL_OPERATIONS.finding("nothing was added", operation="add")
        unknown_reason = None if acknowledged or removed_count else no_adds
        if behind:
            message = f"{', '.join(sorted(behind))} had not caught up at the end"
            unknown_reason = FindingCode.REPLICA_BEHIND.finding(message, nodes=sorted(behind))
        violations = [allowance.explain_violation(violation) for violation in violations]
        result = result_from_violations(
            history, violations, data, unknown_reason, cause="; ".join(causes)
        )
        return allowance.add_to_result(_mention_stale_reads(result, stale_reads))


class _LossAllowance:
    """Decides which lost updates `max_loss_age` allows, and reports on them. None allows none."""

    def __init__(self, history: History, max_age: Nanos | None) -> None:
        self._max_age = max_age
        self._crashes = None if max_age is None else CrashTimeline(history)
        self._allowed_ages: list[LossAge] = []
        self._rejected_ages: list[LossAge | None] = []

    def select(self, lost_updates: Mapping[Any, Call]) -> set[Any]:
        """Return the elements whose updates were allowed to be lost."""
        allowed: set[Any] = set()
        if self._crashes is None or self._max_age is None:
            return allowed
        for value, update in lost_updates.items():
            age = self._crashes.measure_age(update)
            if age is not None and age.counted <= self._max_age:
                allowed.add(value)
                self._allowed_ages.append(age)
            else:
                self._rejected_ages.append(age)
        return allowed

    def describe_rejected_losses(self) -> list[str]:
        """Return a clause that says why `max_loss_age` does not allow some losses, if any."""
        if self._max_age is None or not self._rejected_ages:
            return []
        ages = [age for age in self._rejected_ages if age is not None]
        if not ages:
            return ["`max_loss_age` does not apply, because no crash followed"]
        oldest = max(ages, key=lambda age: age.elapsed)
        text = f"the oldest lost update was {format_duration(oldest.elapsed)} old at the next crash"
        if oldest.delaying_faults:
            text += f" ({format_duration(oldest.counted)} without {_describe_delays([oldest])})"
        return [f"{text}, but `max_loss_age` is {format_duration(self._max_age)}"]

    def explain_violation(self, violation: Violation) -> Violation:
        """Return `violation`, with the reason why `max_loss_age` does not excuse it."""
        loss_codes = (FindingCode.ELEMENT_LOST, FindingCode.ELEMENT_RESURRECTED)
        reasons = self.describe_rejected_losses()
        if not reasons or violation.rule.code not in loss_codes:
            return violation
        rule = violation.rule.reword(headline=f"{violation.rule.headline}; {reasons[0]}")
        return replace(violation, rule=rule)

    def add_to_result(self, result: CheckResult) -> CheckResult:
        """Return `result` with the count of allowed losses, which a pass also states."""
        if self._max_age is None:
            return result
        data = {**result.data, "allowed_losses": len(self._allowed_ages)}
        if self._allowed_ages and result.verdict == Verdict.VALID:
            statement = _describe_allowed_losses(self._allowed_ages, self._max_age)
            data["statement"] = "; ".join(filter(None, (statement, data.get("statement"))))
        return replace(result, data=data)


def _describe_allowed_losses(ages: Sequence[LossAge], max_age: Nanos) -> str:
    count = pluralize(len(ages), "acknowledged update")
    oldest = format_duration(max(age.elapsed for age in ages))
    text = f"crashes lost {count}, up to {oldest} old"
    excused = [age for age in ages if age.elapsed > max_age]
    if not excused:
        return f"{text}, which `max_loss_age` allows"
    return (
        f"{text}. `max_loss_age` is {format_duration(max_age)}, and allows {len(excused):,} of "
        f"them only because it does not count {_describe_delays(excused)}"
    )


def _describe_delays(ages: Sequence[LossAge]) -> str:
    names = sorted({f"`{name}`" for age in ages for name in age.delaying_faults})
    faults = join_with_conjunction(names, "or")
    return f"the time in which {faults} may have delayed syncs"


def _select_effective_removes(acked: Mapping[Any, Call], removes: Sequence[Call]) -> list[Call]:
    """Return the removes that did not fail, and did not complete before their element's add."""
    effective = []
    for remove in removes:
        add = acked.get(value_key(remove.invoke.value))
        is_too_early = remove.is_ok and add is not None and _precedes(remove, add)
        if not remove.is_failed and not is_too_early:
            effective.append(remove)
    return effective


def _find_final_removes(acked: Mapping[Any, Call], removes: Sequence[Call]) -> dict[Any, Call]:
    """Return, by element, the first acknowledged remove that began after its add had completed.

    An add that overlaps a remove, or that got no response, may take effect after the remove.
    """
    final: dict[Any, Call] = {}
    for remove in removes:
        value = value_key(remove.invoke.value)
        if remove.is_ok and value in acked and _precedes(acked[value], remove):
            final.setdefault(value, remove)
    return final


def _precedes(call: Call, other: Call) -> bool:
    if call.invoke.process == other.invoke.process:  # Its clock may not have advanced.
        return call.last_op.index < other.invoke.index
    return call.end_time < other.invoke.time


def _find_resurrected(
    key: str,
    adds: Mapping[Any, Call],
    removes: Mapping[Any, Call],
    final_reads: Mapping[str, Call],
    lagging: Set[str],
) -> tuple[list[_AnomalousElement], set[str]]:
    """Return the removed elements that one set still has, and the lagging nodes that have some."""
    seen = {node: removes.keys() & _element_keys(read) for node, read in final_reads.items()}
    resurrected = []
    behind = set[str]()
    for value, remove in removes.items():
        holders = [node for node in seen if value in seen[node]]
        if len(holders) < len(seen):
            behind |= lagging & set(holders)
            holders = [node for node in holders if node not in lagging]
        if holders:
            reads = [final_reads[node] for node in holders]
            resurrected.append(
                _AnomalousElement(key, value, adds[value], reads, remove.end_time, remove)
            )
    return resurrected, behind


def _mention_stale_reads(result: CheckResult, count: int) -> CheckResult:
    if not count or result.verdict != Verdict.VALID:
        return result
    statement = (
        f"{pluralize(count, 'earlier read')} lacked acknowledged elements, which this check allows"
    )
    return replace(result, data={**result.data, "stale_reads": count, "statement": statement})


def _scan_reads(
    reads: Sequence[Call], acknowledged_adds: Iterable[Call]
) -> tuple[dict[Any, Call], int]:
    """Examine every read of one set.

    Returns:
        Each element that a read returned more than once, with the first such read, and the number
        of reads that lack an element that was acknowledged before they began.
    """
    adds = sorted(acknowledged_adds, key=lambda add: add.end_time)
    times = [add.end_time for add in adds]
    added = [value_key(add.invoke.value) for add in adds]
    repeats: dict[Any, Call] = {}
    stale_count = 0
    for read in reads:
        seen = collect_distinct_integers(read.result)
        if seen is None:
            counts = Counter(_element_keys(read))
            for value, count in counts.items():
                if count > 1:
                    repeats.setdefault(value, read)
            seen = set(counts)
        if not seen.issuperset(added[: bisect_left(times, read.invoke.time)]):
            stale_count += 1
    return repeats, stale_count


def _find_lagging_nodes(history: History, reads: Sequence[Call], removable: Set[Any]) -> set[str]:
    """Return the nodes that were still catching up at the last of their `reads` of one set.

    The `removable` elements are ignored, because a node that drops one has lost nothing.
    """
    lagging = set()
    for node, node_reads in group_by(reads, lambda read: read.served_by).items():
        progress = SetProgress()
        for read in node_reads:
            progress = progress.record(frozenset(_element_keys(read)) - removable, read.end_time)
        if progress.is_catching_up or is_delayed(history, node, node_reads[-1].end_time):
            lagging.add(node)
    return lagging


def _element_keys(read: Call) -> Any:
    return value_key(tuple(read.result or ()))


def _explain_absent(
    lost: Sequence[_AnomalousElement],
    missing: Mapping[str, Sequence[_AnomalousElement]],
    acknowledged: int,
) -> tuple[list[Violation], list[str]]:
    """Return a violation and a summary for the lost elements, and for those that a node lacks."""
    absent = {"lost": lost} if lost else {}
    absent |= {f"missing at {node}": elements for node, elements in sorted(missing.items())}
    causes = []
    violations = []
    for status, elements in absent.items():
        count_text = f"{len(elements):,} of {acknowledged:,} acknowledged elements"
        causes.append(f"{count_text} are {status}: {_format_elements(elements)}")
        code = FindingCode.ELEMENT_LOST if elements is lost else FindingCode.ELEMENT_MISSING_ON_NODE
        violation = _explain_missing(
            code, count_text, status, min(elements, key=lambda element: element.acked_at)
        )
        fields: dict[str, Any] = {"count": len(elements), "acknowledged": acknowledged}
        if elements is not lost:  # An empty replica and one with holes have different causes.
            fields["extent"] = "all" if len(elements) == acknowledged else "some"
            violation = replace(violation, remedy=LAG_REMEDY)
        violations.append(replace(violation, fields=fields))
    return violations, causes


def _explain_missing(
    code: FindingCode, count_text: str, status: str, element: _AnomalousElement
) -> Violation:
    """Build the violation for an acknowledged set element that the final reads did not return.

    `count_text` says how many elements are affected, and `status` is "lost" or "missing at NODE".
    """
    add = element.add
    text = formatting.format_value(element.value)
    assert add is not None
    rule = code.rule.reword(label=f"{text} is missing", headline=f"{count_text} {status}")
    read = element.reads[0]
    edges = make_missed_element_cycle(add, read, text, f"No client removed {text}")
    message = f"{count_text} are {status}: the first of them is {text}"
    return Violation(rule, message, read, [add], edges, lost_write=add)


def _explain_resurrected(elements: Sequence[_AnomalousElement], removed_count: int) -> Violation:
    """Build the violation for elements that final reads returned after an acknowledged remove."""
    first = min(elements, key=lambda element: element.acked_at)
    add = first.add
    remove = first.remove
    read = first.reads[0]
    assert add is not None and remove is not None
    text = formatting.format_value(first.value)
    headline = f"{len(elements):,} of {removed_count:,} removed elements are present at the end"
    rule = FindingCode.ELEMENT_RESURRECTED.rule.reword(label=f"{text} is back", headline=headline)
    add_name, remove_name, read_name = name_calls(add, remove, read)
    reason = (
        f"{read_name} found {text}, which only {add_name} added. {remove_name} removed it after "
        f"{add_name} had finished, so {read_name} must come before {remove_name}."
    )
    edges = (
        make_edge(remove, read, "rt", f"{remove_name} finished before {read_name} began."),
        make_edge(read, remove, "rw", reason, [add]),
    )
    message = f"{headline}: the first of them is {text}"
    fields = {"count": len(elements), "removed": removed_count}
    return Violation(rule, message, read, [add, remove], edges, lost_write=remove, fields=fields)


def _explain_unexpected(elements: Sequence[_AnomalousElement]) -> Violation:
    """Build the violation for elements whose adds failed or were never invoked."""
    text = _format_elements(elements)
    headline = f"the set holds {text}, which no client had added successfully"
    rule = FindingCode.ELEMENT_UNEXPECTED.rule.reword(headline=headline)
    first = elements[0]
    read = first.reads[0]
    message = f"elements that no client had added successfully: {text}"
    value = formatting.format_value(first.value)
    failed = [first.add] if first.add else []
    if failed:
        message += f"; the add of {value} was reported as failed"
    note = describe_unexpected_element(read, value, failed)
    fields = {CAUSE_FIELD: FindingCode.FAILED_WRITE_VISIBLE.value} if failed else {}
    return Violation(rule, message, read, failed, notes=[note], fields=fields)


def _explain_duplicate(headline: str, element: _AnomalousElement) -> Violation:
    """Build the violation for a set element that one read returned more than once."""
    text = formatting.format_value(element.value)
    (read,) = element.reads
    rule = FindingCode.ELEMENT_DUPLICATED.rule.reword(
        label=f"{text} is there twice", headline=headline
    )
    adds = [element.add] if element.add else []
    message = f"{text} was added once, but is present more than once"
    count = _element_keys(read).count(element.value)
    note = (
        f"A set holds each element only once, so a read may return {text} at most once. "
        f"{name_calls(read, *adds)[0]} returned it {count:,} times."
    )
    return Violation(rule, message, read, adds, notes=[note])


def _format_elements(elements: Sequence[_AnomalousElement]) -> str:
    """Format set elements for a violation message, as a short comma-separated list.

    The elements are sorted by the time at which their `add` was acknowledged. The text ends with
    the earliest such time, if there is one.
    """
    ordered = sorted(elements, key=lambda element: element.acked_at)
    acked_at = ordered[0].acked_at
    has_many_sets = len({element.key for element in ordered}) > 1

    def format_element(element: _AnomalousElement) -> str:
        value = formatting.format_value(element.value)
        return f"{value} (key {element.key})" if has_many_sets else value

    text = join_truncated(map(format_element, ordered))
    return (
        text if acked_at < 0 else f"{text}, the first acknowledged at {format_duration(acked_at)}"
    )
