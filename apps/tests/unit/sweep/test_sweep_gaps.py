"""The gaps of a sweep, given what it has observed and tried."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

import pytest

from apps.tests.support.fakes.intercepted_connection import FakeConnection
from tests.support.seeds import Seeds
from weaklink.apps.codes import AppGapCode
from weaklink.apps.intercept.steps import Step, StepEffect, StepEvent, StepFault, StepKind
from weaklink.apps.intercept.traffic import TrafficFlow, TrafficKind, UndecodedTraffic
from weaklink.apps.sweep.gaps import CaseCoverage, ObservedActivity, SweepCoverage, find_sweep_gaps
from weaklink.apps.sweep.sweep_cases import PlacedFault, SweepCase, SweepStatus
from weaklink.checker.proof.gaps import Gap, GapCode

WRITE = Step("api", "db", "SET user:ann")
CASE = SweepCase((PlacedFault(StepFault(WRITE, StepEffect.CRASH_BEFORE), "", 0),), 0)
PASSED = CaseCoverage(CASE, SweepStatus.PASSED)
NO_TRAFFIC = UndecodedTraffic(is_complete=True)
Conversation = Sequence[tuple[bytes, bytes]]  # The requests and replies of one connection.


def list_codes(**changes: Any) -> list[str]:
    fields = {"recording": ObservedActivity((), NO_TRAFFIC), "cases": [PASSED], **changes}
    return [gap.code for gap in find_sweep_gaps(SweepCoverage(client_count=2, **fields), ())]


def test_shard_without_cases_passes_only_if_another_shard_has_some() -> None:
    assert list_codes(cases=[]) == [AppGapCode.NO_FAULT_INJECTED]
    assert list_codes(cases=[], has_other_shards=True) == []


def test_gap_that_an_earlier_sweep_accepted_must_be_accepted_again() -> None:
    gap = Gap(GapCode.RECOVERY_NOT_CHECKED, "", "", is_accepted=True)
    cases = [CaseCoverage(CASE, SweepStatus.PASSED, [gap])] * 2
    coverage = SweepCoverage(
        recording=ObservedActivity((), NO_TRAFFIC), cases=cases, client_count=1
    )
    assert [found.is_accepted for found in find_sweep_gaps(coverage, ())] == [False]
    assert find_sweep_gaps(coverage, [gap.code]) == (gap,)


@pytest.mark.parametrize(
    ("kind", "also_recorded", "attempts", "is_idle", "is_gap"),
    [
        (StepKind.WRITE, "GET a", ["SET user:ann", "SET user:ann"], False, True),
        (StepKind.WRITE, "GET a", ["SET user:bob", "SET user:cy"], False, True),
        (StepKind.WRITE, "SET *", ["SET user:bob", "SET user:cy"], False, True),
        (StepKind.WRITE, "SET user:*", ["SET user:bob", "SET user:cy"], False, False),
        (StepKind.WRITE, "SET a", ["SET user:ann", "SET a"], False, False),
        (StepKind.WRITE, "GET a", ["SET user:ann", "SET user:ann"], True, False),
        (StepKind.READ, "GET a", ["SET user:ann", "SET user:ann"], False, False),
    ],
)
def test_missed_write_is_a_gap_if_clients_cause_it_in_every_run(
    kind: StepKind, also_recorded: str, attempts: list[str], is_idle: bool, is_gap: bool
) -> None:
    events = [StepEvent(step, kind, 1) for step in (WRITE, Step("api", "db", also_recorded))]
    steps = [[Step("api", "db", label)] for label in attempts]
    codes = list_codes(
        recording=ObservedActivity(events, NO_TRAFFIC),
        idle=ObservedActivity(events if is_idle else ()),
        cases=[PASSED, CaseCoverage(CASE, SweepStatus.NOT_REACHED, missed_attempts=steps)],
    )
    assert codes == ([AppGapCode.WRITE_NOT_REACHED] if is_gap else [])


def observe(conversations: Sequence[Conversation]) -> ObservedActivity:
    connection = FakeConnection()
    for conversation in conversations:
        connection.reconnect()
        for request, reply in conversation:
            connection.talk(request, reply)
    return ObservedActivity(
        (), UndecodedTraffic(tuple(connection.faults.traffic.list_flows()), True)
    )


TLS_HELLO = (b"\x16\x03\x01hello", b"\x16\x03\x03")
POSTGRES_TLS = b"\0\0\0\x08\x04\xd2\x16\x2f"


@pytest.mark.parametrize(
    ("conversation", "is_gap"),
    [
        ([(b"GET / HTTP/1.1\r\n\r\n", b"HTTP/1.1 204 OK\r\n\r\n")] * 20, False),
        ([(b"*2\r\n$4\r\nINCR\r\n$1\r\na\r\n", b":1\r\n")] * 20, False),
        ([(POSTGRES_TLS, b"N"), (b"\0\0\0\x08\0\x03\0\0", b"R")], False),
        ([(POSTGRES_TLS, b"S"), TLS_HELLO], True),
        ([TLS_HELLO], True),
        ([(b"GET / HTTP/1.1\r\n\r\n", b"HTTP/1.1 101 OK\r\n\r\n"), (b"\x81", b"\x81")], True),
        ([(b"PUB a", b""), (b"PUB b", b"")], True),
    ],
)
def test_encrypted_upgraded_and_unanswered_requests_are_gaps(
    conversation: Conversation, is_gap: bool
) -> None:
    codes = list_codes(recording=observe([conversation]))
    assert codes == ([AppGapCode.REQUESTS_NOT_DISTINGUISHED] if is_gap else [])


@pytest.mark.slow
def test_unknown_protocol_agrees_with_a_model_that_knows_each_request(seeds: Seeds) -> None:
    for seed in seeds(200):
        rng = Random(seed)
        verbs = [b"debit", b"credit"][: rng.randint(1, 2)]
        connections = [
            rng.choices(verbs, k=rng.choice((1, 2, 8, 9))) for _ in range(rng.randrange(3))
        ]
        requests = [
            [(b"%s %d" % (verb, rng.randrange(999)), b"ok") for verb in sent]
            for sent in connections
        ]
        heartbeats = [(b"ping", b"pong")] * rng.choice((0, 1, 500))
        everything = [*connections, [b"ping"] * len(heartbeats)]
        longest = max(everything, key=len)
        is_distinct = len(longest) <= 8 and all(sent == longest[: len(sent)] for sent in everything)

        codes = list_codes(
            recording=observe([*requests, heartbeats]), idle=observe([heartbeats * 2])
        )
        assert bool(codes) == (bool(connections) and not is_distinct), seed


def test_periodic_blocked_calls_do_not_hide_those_of_requests() -> None:
    def observe(attempts: int, duration: int) -> ObservedActivity:
        flow = TrafficFlow(TrafficKind.BLOCKED, "api", "crm.example", 443, attempts)
        return ObservedActivity((), UndecodedTraffic((flow,), True, duration))

    coverage = SweepCoverage(
        recording=observe(10, 10), idle=observe(20, 20), cases=(), client_count=1
    )
    assert "call-blocked" in [gap.code for gap in find_sweep_gaps(coverage, ())]
