"""The occurrences of steps at which a sweep injects faults, and their order."""

from __future__ import annotations

from collections.abc import Iterable

import pytest
from msgspec.structs import replace

from apps.tests.support.fakes.intercepted_connection import FakeConnection
from weaklink.apps.intercept.protocols.decoder import Request
from weaklink.apps.intercept.step_tracker import StepOccurrence, StepTracker
from weaklink.apps.intercept.steps import Step, StepEffect, StepEvent, StepKind
from weaklink.apps.sweep.sweep_cases import SweepTargets, list_cases
from weaklink.harness.base.durations import MS, SECOND


def list_crashes(operations: Iterable[list[str]]) -> list[tuple[str, int, str]]:
    """Return the label, occurrence and site of each crash, given the writes of each operation."""
    reports: list[object] = []
    tracker = StepTracker({}, reports.append)
    tracker.start_recording([])
    for writes in operations:
        requests = [(("clients", "api"), "POST /"), *((("api", "db"), write) for write in writes)]
        for link, text in requests:
            tracker.observe(StepOccurrence(link, Request(text, StepKind.WRITE), ""), lambda: 0)
    events = [
        replace(report, time=i * MS)
        for i, report in enumerate(reports)
        if isinstance(report, StepEvent)
    ]
    cases = list_cases(events, SweepTargets({}, has_disks=False), SECOND, depth=1)
    return [
        (placed.fault.step.request, placed.fault.occurrence, placed.site)
        for placed in (case.faults[0] for case in cases)
        if placed.fault.effect is StepEffect.CRASH_BEFORE
    ]


def test_each_call_of_an_operation_that_repeats_a_request_gets_a_fault() -> None:
    crashes = list_crashes([["POST /entries", "POST /entries"]] * 10)
    assert crashes == [("POST /entries", 3, ""), ("POST /entries", 4, "second call")]


def test_second_call_inside_a_transaction_gets_only_errors_and_a_reset() -> None:
    step = Step("api", "db", "UPDATE accounts")
    kind = StepKind.UNCOMMITTED_WRITE
    first = StepEvent(step, kind, 1, protocol="mysql", errors=("deadlock",))
    events = [first, replace(first, occurrence=2, repetition=2)]
    cases = list_cases(events, SweepTargets({}, has_disks=False), SECOND, depth=1)
    faults = [case.faults[0].fault for case in cases]
    assert [fault.error for fault in faults if fault.occurrence == 2] == ["deadlock", ""]


def test_occasional_repetition_gets_no_fault() -> None:
    operations = [["SET a"]] * 20 + [["SET a", "SET a"]]
    assert list_crashes(operations) == [("SET a", 2, "")]


def test_one_of_many_labels_with_unmasked_ids_comes_before_initialization() -> None:
    users = [[f"SET user:{name}"] for name in ("ann", "bob", "cy", "di")]
    labels = [label for label, _, _ in list_crashes([["INCR boots"], *users])]
    assert labels == ["SET user:bob", "INCR boots", "SET user:ann", "SET user:cy", "SET user:di"]


@pytest.mark.parametrize(("protocol", "loses_power"), [("other", True), ("redis", False)])
def test_receiver_of_a_write_loses_power_unless_it_is_a_known_database(
    protocol: str, loses_power: bool
) -> None:
    reply = StepEvent(Step("api", "store", "a write"), StepKind.WRITE, 1, True, "", protocol)
    cases = list_cases([reply], SweepTargets({}, has_disks=True), SECOND, depth=1)
    effects = {case.faults[0].fault.effect for case in cases}
    assert (StepEffect.POWER_LOSS in effects) == loses_power


def test_write_is_held_briefly_and_beyond_a_lease_at_depth_2() -> None:
    request = StepEvent(Step("api", "db", "SET cart"), StepKind.WRITE, 1)
    cases = list_cases([request], SweepTargets({}, has_disks=True), SECOND, depth=2)
    holds = [case.faults[0].duration for case in cases if case.faults[0].fault.effect.is_hold]
    assert holds == [2 * SECOND, 35 * SECOND]


@pytest.mark.parametrize(
    ("times_s", "occurrence"), [((0, 1), 2), ((0, 5), 1), ((5, 5), 2), ((5,), 1)]
)
def test_second_occurrence_is_hit_unless_only_the_first_is_during_the_workload(
    times_s: tuple[int, ...], occurrence: int
) -> None:
    step = Step("api", "mail", "POST /send")
    events = [
        StepEvent(step, StepKind.WRITE, number, time=time * SECOND)
        for number, time in enumerate(times_s, 1)
    ]
    cases = list_cases(events, SweepTargets({}, has_disks=False), 3 * SECOND, depth=1)
    faults = [case.faults[0].fault for case in cases]
    assert {fault.occurrence for fault in faults if not fault.effect.is_lasting} == {occurrence}


@pytest.mark.parametrize(
    ("times_s", "occurrence"), [((0, 1, 2, 5), 4), ((0, 1, 5), 2), ((0, 5, 6), 2), ((0, 60), 1)]
)
def test_faults_that_test_pools_and_recovery_hit_a_late_occurrence(
    times_s: tuple[int, ...], occurrence: int
) -> None:
    insert = StepEvent(Step("api", "db", "INSERT INTO orders"), StepKind.WRITE, 1, protocol="mysql")
    insert = replace(insert, errors=("read-only",), is_from_child=True)
    events = [replace(insert, occurrence=2**i, time=at * SECOND) for i, at in enumerate(times_s)]
    cases = list_cases(events, SweepTargets({}, has_disks=False), 3 * SECOND, depth=1)
    hit = {fault.effect: fault.occurrence for fault in (case.faults[0].fault for case in cases)}
    effects = StepEffect.OUTAGE, StepEffect.ERROR, StepEffect.CRASH_PROCESS
    assert {hit[effect] for effect in effects} == {occurrence}


@pytest.mark.parametrize("waiting", ["BLPOP jobs", "LPOP jobs", "deliver jobs"])
def test_connection_is_lost_first_where_a_worker_waits_and_once_per_kind(waiting: str) -> None:
    def encode(text: str) -> bytes:
        words = text.encode().split()
        return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(w), w) for w in words)

    connection = FakeConnection()
    nil = b"$-1\r\n"
    one = b":1\r\n"
    connection.talk(encode("PING"), b"+PONG\r\n")
    connection.faults.start_recording([])
    for _ in range(8):
        connection.talk(encode("INCR a"), one, encode("INCR b"), one, encode("GET c"), nil)
        if waiting == "LPOP jobs":
            connection.talk(*[encode(waiting), nil] * 2)
        elif waiting == "BLPOP jobs":
            connection.talk(encode(f"{waiting} 0"))
        connection.faults.client_requests += 1
        if waiting == "BLPOP jobs":
            connection.talk(b"", encode("jobs x"))
        elif waiting == "deliver jobs":
            connection.talk(b"", b">" + encode("message jobs x")[1:])

    cases = list_cases(connection.affected, SweepTargets({"api": ""}, False), SECOND, depth=1)
    faults = [case.faults[0].fault for case in cases]
    outages = [fault.step.request for fault in faults if fault.effect is StepEffect.OUTAGE]
    assert outages == [waiting, "INCR a", "GET c"]


@pytest.mark.parametrize(
    ("label", "repeatable", "targets", "is_repeated"),
    [
        ("POST /a", [], SweepTargets({}, False, repeats_put_and_delete=True), False),
        ("POST /a", [3, 7], SweepTargets({}, False, repeats_put_and_delete=True), True),
        ("POST /a", [2], SweepTargets({"api": ""}, False, repeats_put_and_delete=True), False),
        ("PUT /a", [2], SweepTargets({}, False, repeats_put_and_delete=True), True),
        ("PUT /a", [2], SweepTargets({}, False), False),
    ],
)
def test_write_is_repeated_only_if_its_sender_may_repeat_it(
    label: str, repeatable: list[int], targets: SweepTargets, is_repeated: bool
) -> None:
    reports: list[object] = []
    tracker = StepTracker({}, reports.append)
    tracker.start_recording([])
    for number in range(1, 9):
        request = Request(label, StepKind.WRITE, is_repeatable=number in repeatable)
        tracker.observe(StepOccurrence(("clients", "api"), request, ""), lambda: 0)
    events = [report for report in reports if isinstance(report, StepEvent)]

    faults = [case.faults[0] for case in list_cases(events, targets, SECOND, depth=1)]
    specs = [placed.to_spec().options for placed in faults if placed.fault.effect.is_repeat]
    assert [spec["only_repeatable"] for spec in specs] == ([True, True] if is_repeated else [])


def test_connection_effect_is_tried_once_for_each_pool() -> None:
    uses = [("SET a", 1), ("SET a", 2), ("SET b", 2), ("SET b", 2), ("DEL c", 3), ("DEL c", 3)]
    events = [
        StepEvent(
            Step("api", "db", label), StepKind.WRITE, 1 + i % 2, True, time=i, connection=number
        )
        for i, (label, number) in enumerate(uses)
    ]
    cases = list_cases(events, SweepTargets({}, has_disks=False), SECOND, depth=1)
    faults = [case.faults[0].fault for case in cases]
    assert [fault.step.request for fault in faults if fault.effect == "fragment-reply"] == [
        "SET a",
        "DEL c",
    ]


@pytest.mark.parametrize(
    ("protocol", "error", "outages"), [("http", "503", 2), ("redis", "loading", 1)]
)
def test_each_write_can_fail_and_each_call_can_meet_an_outage(
    protocol: str, error: str, outages: int
) -> None:
    events = [
        StepEvent(Step("api", "peer", label), StepKind.WRITE, 1, protocol=protocol, errors=(error,))
        for label in ("first", "second")
    ]
    cases = list_cases(events, SweepTargets({}, has_disks=False), SECOND, depth=1)
    effects = [case.faults[0].fault.effect.value for case in cases]
    assert list(map(effects.count, ("reset", "error", "outage"))) == [2, 2, outages]


def test_later_page_of_a_read_gets_an_error() -> None:
    page = StepEvent(
        Step("api", "shop", "GET /items"), StepKind.READ, 1, errors=("503",), protocol="http"
    )
    events = [page, replace(page, occurrence=2, repetition=2)]
    cases = list_cases(events, SweepTargets({}, has_disks=False), SECOND, depth=1)
    assert "respond with 503 to GET /items from api to shop (second call)" in map(str, cases)
