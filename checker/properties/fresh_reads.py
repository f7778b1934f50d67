"""The checker `fresh-reads`: each read of a set reflects the updates that preceded it."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from math import inf
from operator import itemgetter

from msgspec.structs import replace

from weaklink.checker.base.loss_age import CrashTimeline
from weaklink.checker.base.op_queries import (
    collect_distinct_integers,
    filter_calls,
    ok_calls,
    sort_by_completion,
)
from weaklink.checker.base.violation import (
    Violation,
    format_process,
    make_edge,
    make_missed_element_cycle,
    name_calls,
    total_suffix,
)
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.properties.client_reads import find_replica_inspections
from weaklink.checker.properties.per_key_base import IndependentChecker, KeyResult, read_elements
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.text import pluralize
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import value_key

REMEDY = "If the system's reads may lag behind its writes, set `stale_reads: true` in the workload."


class FreshReadsChecker(IndependentChecker):
    """Checks each read of a set whose elements are added once.

    `add` and `remove` take an element, and `elements` returns all of them.

    - A read must have each element whose add was acknowledged before the read began, unless a
      remove of it, which did not fail, began before the read finished.
    - It must lack each element whose remove was acknowledged before the read began, if that remove
      began after the add was acknowledged.

    An update that every final read misses is left to `LostWritesChecker`. With `max_loss_age`, an
    update that a crash was allowed to lose is not checked.
    """

    name = "fresh-reads"
    operations = ("add", "remove", "elements")

    def __init__(self, max_loss_age: Nanos | None = None) -> None:
        self._max_loss_age = max_loss_age

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Check the reads of one set. The result's `data` counts all `reads`, and the `stale`."""
        all_reads = sort_by_completion(ok_calls(calls, "elements"))
        inspections = find_replica_inspections(history)
        reads = [read for read in all_reads if read.invoke.index not in inspections]
        adds = {_identify(add): add for add in ok_calls(calls, "add")}
        required = self._omit_allowed_losses(_select_lasting_updates(calls, adds), history)
        stale = _find_stale_reads(reads, required, filter_calls(calls, "remove"))

        data = {"reads": len(reads), "stale": len(stale)}
        if not stale:
            never_read = FindingCode.NO_FINAL_READ.finding("the set was never read")
            return KeyResult(data, unknown_reason=None if all_reads else never_read)
        read, update = stale[0]
        if update.invoke.f == "add":
            violation = _explain_missed_add(read, update, len(stale))
        else:
            violation = _explain_missed_remove(read, update, adds[_identify(update)], len(stale))
        return KeyResult(data, replace(violation, fields={"count": len(stale)}, remedy=REMEDY))

    def _omit_allowed_losses(self, updates: list[Call], history: History) -> list[Call]:
        if self._max_loss_age is None:
            return updates
        ages = map(CrashTimeline(history).measure_age, updates)
        return [
            update
            for update, age in zip(updates, ages, strict=True)
            if age is None or age.counted > self._max_loss_age
        ]


def _identify(update: Call) -> Hashable:
    return value_key(update.invoke.value)


def _select_lasting_updates(calls: Sequence[Call], adds: dict[Hashable, Call]) -> list[Call]:
    """Return the acknowledged updates that later reads must reflect, and that were not lost."""
    removes = [
        remove
        for remove in ok_calls(calls, "remove")
        if (add := adds.get(_identify(remove))) and add.end_time < remove.invoke.time
    ]
    updates_end = max((call.end_time for call in filter_calls(calls, "add", "remove")), default=0)
    late_reads = [read for read in ok_calls(calls, "elements") if read.invoke.time > updates_end]
    final_reads = {read.served_by: read for read in late_reads}
    if not final_reads:
        return [*adds.values(), *removes]
    final_sets = [set(read_elements(read)) for read in final_reads.values()]
    removable = {_identify(call) for call in filter_calls(calls, "remove") if not call.is_failed}
    not_lost = removable.union(*final_sets)
    everywhere = set.intersection(*final_sets)
    return [
        *(add for element, add in adds.items() if element in not_lost),
        *(remove for remove in removes if _identify(remove) not in everywhere),
    ]


def _find_stale_reads(
    reads: Sequence[Call], required: Sequence[Call], all_removes: Sequence[Call]
) -> list[tuple[Call, Call]]:
    """Return each read that misses one of the `required` updates, with the oldest such update."""
    removable_from: dict[Hashable, float] = {}
    for remove in reversed(all_removes):
        if not remove.is_failed:
            removable_from[_identify(remove)] = remove.invoke.time
    adds = {_identify(add): add for add in filter_calls(required, "add")}
    removes = {
        _identify(remove): remove
        for remove in reversed(sort_by_completion(filter_calls(required, "remove")))
    }

    # These hold what the next read must have, unless a remove overlaps it, and what it must lack.
    present: set[Hashable] = set()
    absent: set[Hashable] = set()
    changes = [(add.end_time, present, element) for element, add in adds.items()]
    changes += [(remove.end_time, absent, element) for element, remove in removes.items()]
    changes.sort(key=itemgetter(0), reverse=True)

    oldest_missed: dict[int, Call] = {}  # By the index of the read.
    for read in sorted(reads, key=lambda read: read.invoke.time):
        start = read.invoke.time
        while changes and changes[-1][0] < start:
            _, elements, element = changes.pop()
            elements.add(element)
        seen = _collect_elements(read)
        lacking = present - seen
        missed = [adds[e] for e in lacking if removable_from.get(e, inf) > read.end_time]
        missed += [removes[e] for e in absent & seen]
        present -= {e for e in lacking if removable_from.get(e, inf) <= start}
        if missed:
            oldest = min(missed, key=lambda update: (update.end_time, update.invoke.index))
            oldest_missed[read.invoke.index] = oldest
    stale = [read for read in reads if read.invoke.index in oldest_missed]
    return [(read, oldest_missed[read.invoke.index]) for read in stale]


def _collect_elements(read: Call) -> set[Hashable]:
    integers = collect_distinct_integers(read.result) if read.invoke.value is None else None
    return set(read_elements(read)) if integers is None else integers


def _explain_missed_add(read: Call, add: Call, count: int) -> Violation:
    text = format_value(add.invoke.value)
    headline = f"{pluralize(count, 'read')} lacked an element that had been acknowledged"
    message = (
        f"{format_process(read)} did not read {text}, though {format_process(add)} had added it "
        f"before{total_suffix(count, 'such reads')}"
    )
    edges = make_missed_element_cycle(add, read, text, f"No client had removed {text}")
    rule = FindingCode.ELEMENT_STALE.rule.reword(label=f"{text} is missing", headline=headline)
    return Violation(rule, message, read, [add], edges)


def _explain_missed_remove(read: Call, remove: Call, add: Call, count: int) -> Violation:
    text = format_value(remove.invoke.value)
    headline = f"{pluralize(count, 'read')} had an element whose removal had been acknowledged"
    message = (
        f"{format_process(read)} read {text}, though {format_process(remove)} had removed it "
        f"before{total_suffix(count, 'such reads')}"
    )
    add_name, remove_name, read_name = name_calls(add, remove, read)
    reason = (
        f"{read_name} found {text}, which only {add_name} added. {remove_name} removed it after "
        f"{add_name} had finished, so {read_name} must come before {remove_name}."
    )
    edges = (
        make_edge(remove, read, "rt", f"{remove_name} finished before {read_name} began."),
        make_edge(read, remove, "rw", reason, [add]),
    )
    rule = FindingCode.ELEMENT_RESURRECTED.rule.reword(label=f"{text} is back", headline=headline)
    return Violation(rule, message, read, [add, remove], edges)
