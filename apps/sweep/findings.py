"""Group the cases of a sweep into findings, and rank those."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from typing import NamedTuple, TypeAlias

from msgspec.structs import replace

from weaklink.apps.sweep.acceptance import AcceptedFindings
from weaklink.apps.sweep.effects.harm import describe_difference
from weaklink.apps.sweep.effects.records import (
    ChangeKind,
    Deviation,
    Difference,
    EffectOutcome,
    TableKey,
)
from weaklink.apps.sweep.result import CaseResult, report_case
from weaklink.apps.sweep.session_spec import (
    RecordedRequest,
    RequestId,
    RequestObservation,
    SweepFinding,
)
from weaklink.apps.sweep.sweep_cases import SweepCase
from weaklink.harness.results.signature import get_finding_code

StoreTable: TypeAlias = tuple[str, str]
_KIND_ORDER = (ChangeKind.CALL, ChangeKind.INSERT, ChangeKind.DELETE, ChangeKind.UPDATE)
_ROUTINE_SHARE = 0.75
_MIN_ROUTINE_REQUESTS = 3


class _CaseDifference(NamedTuple):
    """A difference of a case, with the tables that `_list_harmed` returns for it."""

    case: SweepCase
    difference: Difference
    harmed: frozenset[StoreTable]


def find_routine_tables(requests: Iterable[RecordedRequest]) -> set[StoreTable]:
    """Return the tables that nearly every writing request changes, such as sessions and logs."""
    written = defaultdict[str, set[StoreTable]](set)
    for recorded in requests:
        for key in (*recorded.tables, *recorded.late_tables):
            if key.kind is not ChangeKind.CALL:
                written[recorded.request.label].add(_get_table(key))
    counts = Counter(table for tables in written.values() for table in tables)
    needed = max(_MIN_ROUTINE_REQUESTS, _ROUTINE_SHARE * len(written))
    return {table for table, count in counts.items() if count >= needed}


def group_findings(
    results: Mapping[SweepCase, CaseResult],
    normal: Mapping[RequestId, RequestObservation],
    accepted: AcceptedFindings,
    routine: Collection[StoreTable] = (),
    *,
    fails_on_differences: bool = False,
) -> list[SweepFinding]:
    """Return the failures, and then the differences, the most harmful first.

    Args:
        results: The cases, the most promising first.
        normal: An execution of each request without a fault.
        accepted: The cases that it covers form separate findings, so a new one has a new example.
        routine: The tables that rank last.
        fails_on_differences: Whether differences without harm fail the sweep too.
    """

    def rank_example(case: SweepCase) -> tuple[bool, bool]:
        # Any fault can expose a race by changing the timing, so a held request explains it best.
        return not report_case(case, results[case]).shows_race, not results[case].directory

    widths = _count_columns(normal.values())
    failures = defaultdict[tuple[str, str, str], list[SweepCase]](list)
    similar = defaultdict[Hashable, list[_CaseDifference]](list)
    for case in sorted(results, key=rank_example):
        for check, signature in results[case].failures:
            label = case.request.label if case.request else ""
            failures[label, check, signature].append(case)
        for found in results[case].differences:
            member = _CaseDifference(
                case, _sort_tables(found, routine, widths), _list_harmed(found, routine)
            )
            similar[_get_symptom(found, routine), accepted.covers(found), found.is_harmful].append(
                member
            )

    findings = []
    for (label, check, signature), cases in failures.items():
        finding = _make_finding(label, cases, results, normal)
        summary = results[cases[0]].messages.get(signature, signature)
        code = get_finding_code(check, signature)
        findings.append(replace(finding, check=check, code=code, summary=summary))

    groups = [group for members in similar.values() for group in _split_by_cause(members)]
    for group in sorted(groups, key=lambda group: _rank_harm(group[0], routine)):
        shown = tuple(dict.fromkeys(member.difference for member in group))
        cases = [member.case for member in group]
        finding = _make_finding(shown[0].request, cases, results, normal)
        findings.append(
            replace(
                finding,
                differences=shown,
                summary=describe_difference(shown[0]),
                is_for_review=not (fails_on_differences or shown[0].is_harmful),
            )
        )
    return [accepted.mark(finding) for finding in findings]


def _get_table(key: TableKey) -> StoreTable:
    return key.store, key.table


def _list_harm(found: Difference) -> tuple[Deviation, ...]:
    return found.unfinished if found.is_half_done else found.deviations


def _list_harmed(found: Difference, routine: Collection[StoreTable]) -> frozenset[StoreTable]:
    """Return the tables that a difference harms. Omit routine tables, unless all are routine."""
    tables = frozenset(_get_table(deviation.key) for deviation in _list_harm(found))
    return tables.difference(routine) or tables


def _get_symptom(found: Difference, routine: Collection[StoreTable]) -> Hashable:
    """Return what the cases of a finding share.

    A call of which nothing is stored needs another fix than rows that were stored only in part.
    """
    kinds = {key.kind for key in found.applied if _get_table(key) not in routine}
    has_only_called = found.is_half_done and kinds == {ChangeKind.CALL}
    return found.request, found.outcome, found.is_double_submit, found.is_in_probe, has_only_called


def _split_by_cause(members: Sequence[_CaseDifference]) -> list[list[_CaseDifference]]:
    """Group each case with an example that harms all of its tables.

    A later fault in a sequence of writes loses a subset of what an earlier one loses.
    """
    groups: list[list[_CaseDifference]] = []
    for member in sorted(members, key=lambda member: (-len(member.harmed), member.difference.rank)):
        for group in groups:
            if member.harmed <= group[0].harmed:
                group.append(member)
                break
        else:
            groups.append([member])
    return groups


def _rank_harm(member: _CaseDifference, routine: Collection[StoreTable]) -> tuple[int, ...]:
    """Return a sort key that puts the most harmful difference first."""
    found = member.difference
    keys = {deviation.key for deviation in (*_list_harm(found), *found.deviations)}
    is_routine = _are_routine(keys or found.applied, routine)
    if found.is_half_done and found.outcome not in (EffectOutcome.LOST, EffectOutcome.STUCK):
        # The client knows of the failure, and can retry. A row in a log is then all that remains.
        is_routine = is_routine or _are_routine(found.applied, routine)
    has_call = any(key.kind is ChangeKind.CALL for key in keys)
    return (
        not found.is_harmful,
        is_routine,
        not _lacks_record(found, routine),
        found.rank,
        not has_call,
        -len(member.harmed),
    )


def _lacks_record(found: Difference, routine: Collection[StoreTable]) -> bool:
    """Return whether a request made an outside call, but stored none of its new rows."""
    done = {key.kind for key in found.applied if _get_table(key) not in routine}
    undone = {deviation.key.kind for deviation in found.unfinished}
    return ChangeKind.CALL in done and ChangeKind.INSERT in undone - done


def _are_routine(keys: Collection[TableKey], routine: Collection[StoreTable]) -> bool:
    return bool(keys) and all(_get_table(key) in routine for key in keys)


def _count_columns(requests: Iterable[RequestObservation]) -> dict[TableKey, int]:
    """Return how many columns the requests fill or update in a row of each table."""
    return {
        change.key: len([value for value in change.rows[0].values.values() if value])
        for request in requests
        for change in request.effects
        if change.rows
    }


def _sort_tables(
    found: Difference, routine: Collection[StoreTable], widths: Mapping[TableKey, int]
) -> Difference:
    """Order the tables for a description that names only the first. A wide row says the most."""

    def is_routine(key: TableKey) -> bool:
        return _get_table(key) in routine

    def rank(key: TableKey) -> tuple[bool, int, int]:
        return is_routine(key), _KIND_ORDER.index(key.kind), -widths.get(key, 0)

    return replace(
        found,
        deviations=tuple(sorted(found.deviations, key=lambda deviation: is_routine(deviation.key))),
        applied=tuple(sorted(found.applied, key=rank)),
        unfinished=tuple(sorted(found.unfinished, key=lambda deviation: rank(deviation.key))),
    )


def _make_finding(
    label: str,
    cases: Sequence[SweepCase],
    results: Mapping[SweepCase, CaseResult],
    normal: Mapping[RequestId, RequestObservation],
) -> SweepFinding:
    request = cases[0].request
    example = results[cases[0]]
    return SweepFinding(
        label,
        example.differences,
        check="",
        signatures=tuple(dict.fromkeys(results[case].signature for case in cases)),
        summary=example.summary,
        cases=tuple(dict.fromkeys(str(case) for case in cases)),
        reproduce=example.reproduce,
        directory=example.directory,
        example=example.record,
        normal=normal.get(request) if request else None,
        is_race=report_case(cases[0], example).shows_race,
    )
