"""Tests for pairing fault start and stop operations into the bands shown in plots."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from tests.support.builders.histories import build_history, fault_op
from weaklink.harness.base.durations import MS
from weaklink.harness.history.history import History
from weaklink.harness.history.op import NEMESIS, Op, observation
from weaklink.harness.report.fault_bands import (
    list_display_events,
    list_fault_bands,
    merge_bands,
    pack_into_rows,
)
from weaklink.nemesis.recorded.intervals import format_fault_context
from weaklink.nemesis.recorded.tenures import find_tenures


def fault_value(fault: str, state: str, **fields: Any) -> dict[str, Any]:
    return {"fault": fault, "state": state, **fields}


def band_spans(history: Any) -> list[tuple[str, int, int, bool]]:
    return [(b.label, b.start // MS, b.end // MS, b.ended) for b in list_fault_bands(history)]


def test_band_spans_from_start_completion_to_stop_completion(builder: Any) -> None:
    builder.add_fault(
        "start-partition", 10 * MS, fault_value("partition", "installed", description="[n1] | [n2]")
    )
    builder.add_fault("stop-partition", 30 * MS, fault_value("partition", "healed"))
    assert band_spans(builder.build_history()) == [
        ("partition of n1 from the other nodes", 11, 31, True)
    ]


def test_unhealed_fault_lasts_to_end_of_history(builder: Any) -> None:
    builder.add_fault("kill", 10 * MS, fault_value("kill", "installed", targets=["n1", "n2"]))
    builder.add_op(0, "read", None, 20 * MS, 50 * MS)
    assert band_spans(builder.build_history()) == [("kill n1 n2", 11, 50, False)]


def test_skipped_fault_has_an_event_but_no_band(builder: Any) -> None:
    builder.add_fault("kill", 10 * MS, fault_value("kill", "skipped", reason="no leader"))
    history = builder.build_history()
    assert list_fault_bands(history) == []
    assert [(e.f, e.state, e.reason) for e in list_display_events(history)] == [
        ("kill", "skipped", "no leader")
    ]


def test_two_packages_of_same_kind_end_independently(builder: Any) -> None:
    for package, start in (("a", 10), ("b", 20)):
        builder.add_fault("pause", start * MS, fault_value("pause", "installed", package=package))
    builder.add_fault("resume", 30 * MS, fault_value("pause", "healed", package="b"))
    builder.add_fault("resume", 40 * MS, fault_value("pause", "healed", package="a"))
    assert [(start, end) for _, start, end, _ in band_spans(builder.build_history())] == [
        (11, 41),
        (21, 31),
    ]


def test_stop_op_ends_every_active_fault_of_its_package(builder: Any) -> None:
    for start in (10, 20):
        builder.add_fault(
            "kill", start * MS, fault_value("kill", "installed", targets=[f"n{start}"])
        )
    builder.add_fault("start", 30 * MS, fault_value("kill", "healed"))
    history = builder.build_history()
    assert [(end, ended) for _, _, end, ended in band_spans(history)] == [(31, True), (31, True)]
    assert [len(row) for row in pack_into_rows(list_fault_bands(history))] == [1, 1]


def test_bands_that_do_not_overlap_share_a_row(builder: Any) -> None:
    for start in (10, 30, 50):
        builder.add_fault("pause", start * MS, fault_value("pause", "installed"))
        builder.add_fault("resume", (start + 10) * MS, fault_value("pause", "healed"))
    assert [len(row) for row in pack_into_rows(list_fault_bands(builder.build_history()))] == [3]


def test_free_text_values_of_imported_histories_are_shown_verbatim(builder: Any) -> None:
    builder.add_fault("start-partition", 10 * MS, "Cut off the primary")
    assert [b.label for b in list_fault_bands(builder.build_history())] == [
        "partition Cut off the primary"
    ]


def test_overlapping_bands_of_same_kind_are_merged(builder: Any) -> None:
    for package, start in (("a", 10), ("b", 20), ("c", 60)):
        builder.add_fault("pause", start * MS, fault_value("pause", "installed", package=package))
        builder.add_fault(
            "resume", (start + 20) * MS, fault_value("pause", "healed", package=package)
        )
    builder.add_fault("kill", 15 * MS, fault_value("kill", "installed"))
    shades = [
        (b.kind, b.start // MS, b.end // MS)
        for b in merge_bands(list_fault_bands(builder.build_history()))
    ]
    assert shades == [("pause", 11, 41), ("kill", 16, 81), ("pause", 61, 81)]


def test_fault_without_completion_keeps_its_package(builder: Any) -> None:
    builder.add_fault("pause", 10 * MS, fault_value("pause", "installed", package="p"))
    builder.add_fault("resume", 20 * MS, fault_value("pause", "healed", package="p"))
    builder._add_event(30 * MS, Op(-1, 30 * MS, NEMESIS, "info", "pause", {"package": "p"}))
    builder.add_op(0, "read", None, 40 * MS, 50 * MS)
    fault_bands = list_fault_bands(builder.build_history())
    assert [(b.label, b.package, b.ended) for b in fault_bands] == [
        ("pause", "p", True),
        ("pause", "p", False),
    ]


def test_an_operation_is_explained_by_the_fault_that_hit_its_node(builder: Any) -> None:
    for start, node in ((10, "n2"), (20, "n1")):
        value = fault_value("partition", "installed", targets=[node], package=node)
        builder.add_fault("start-partition", start * MS, value)
    builder.add_op(0, "read", None, 20 * MS, 50 * MS)
    fault_bands = list_fault_bands(builder.build_history())
    assert (
        format_fault_context(fault_bands, 30 * MS, 41 * MS)
        == "; 20 ms after the start of the partition n1"
    )
    assert (
        format_fault_context(fault_bands, 30 * MS, 41 * MS, node="n2")
        == "; 30 ms after the start of the partition n2"
    )


def test_leader_bands_end_when_leaders_report_no_epoch(builder: Any) -> None:
    builder.add_fault("kill", 49 * MS, fault_value("kill", "installed", targets=["n2"]))
    builder.add_fault("start", 79 * MS, fault_value("kill", "healed", targets=["n2"]))
    builder.add_op(0, "read", None, 90 * MS, 100 * MS)
    roles = [
        (0, "n1", "leader"),
        (20, "n2", "leader"),
        (30, "n1", "follower"),
        (60, "n3", "leader"),
    ]
    role_ops = [replace(observation("role", [r, 0], node=n), time=at * MS) for at, n, r in roles]
    history = History(sorted([*builder.build_history().ops, *role_ops], key=lambda op: op.time))
    assert [(b.label, b.start // MS, b.end // MS) for b in find_tenures(history)] == [
        ("leader n1", 0, 30),
        ("leader n2", 20, 49),
        ("leader n3", 60, 100),
    ]


def test_pending_fault_affects_no_nodes() -> None:
    invocation = Op(
        0, MS, NEMESIS, "info", "start-move", {"package": "move-shards", "targets": "one"}
    )
    assert [
        (event.target, event.nodes) for event in list_display_events(History([invocation]))
    ] == [("one", ())]


def test_band_of_a_removal_starts_at_its_request() -> None:
    history = build_history(fault_op(10, "shrink"), fault_op(20, "kill"))
    assert [band.start // MS for band in list_fault_bands(history)] == [10, 21]
