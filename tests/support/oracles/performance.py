"""Compute a run's figures from history.jsonl, as docs/experiments.md defines them.

This uses none of Weaklink's code. It knows only registers, and one fault of each kind at a time.
"""

from __future__ import annotations

import json
from collections import Counter
from itertools import pairwise
from math import inf
from statistics import median_low
from typing import Any, NamedTuple

PERCENTILES = {"p50_ns": (50, 5), "p95_ns": (95, 20), "p99_ns": (99, 100), "max_ns": (100, 1)}
OUTCOMES = ("ok", "rejected", "failed", "timeouts", "unknown")
SERVED = ("ok", "rejected")
# How a healthy system refuses a `cas`. CRAQ is "busy" while the key is dirty.
REFUSALS = ("precondition-failed", "bad-version", "node-exists", "no-node", "busy")


class _Request(NamedTuple):
    f: str
    start: int
    end: int
    outcome: str


class PerformanceOracle:
    """The expected figures of the history whose JSON lines are `text`."""

    def __init__(self, text: str, time_limit: int) -> None:
        events = [json.loads(line) for line in text.splitlines()]
        self._faults = _read_faults(events)
        requests = [request for request in _read_requests(events) if request.start < time_limit]
        served_at = [request.end for request in requests if request.outcome in SERVED]
        self._start = min([min(served_at, default=0), *(start for start, _ in self._faults)])
        self._end = min(time_limit, max(request.end for request in requests))
        self._successes = [
            request for request in requests if request.outcome == "ok" and request.end > self._start
        ]
        self._requests = [
            request
            for request in requests
            if request.start >= self._start or self._overlaps_fault(request)
        ]
        self.startup_unserved = sum(
            request.outcome not in SERVED and request not in self._requests for request in requests
        )

    def measure_duration(self, phase: str) -> int:
        edges = {self._start, self._end, *(time for fault in self._faults for time in fault)}
        return sum(
            end - start for start, end in pairwise(sorted(edges)) if self._is_in(phase, start)
        )

    def compute_figures(self, phase: str, f: str | None) -> dict[str, Any]:
        requests = [request for request in self._requests if f in (request.f, None)]
        members = [request for request in requests if phase in (self._classify(request), "all")]
        counts = Counter(request.outcome for request in members)
        figures: dict[str, Any] = {outcome: counts[outcome] for outcome in OUTCOMES}

        duration = self.measure_duration(phase)
        ok_times = [request.end for request in self._successes if f in (request.f, None)]
        ok_times = [time - 1 if time == self._end else time for time in ok_times]
        figures["throughput"] = (
            sum(self._is_in(phase, time) for time in ok_times) * 10**9 / duration
        )
        sent = sum(self._is_in(phase, request.start) for request in requests)
        figures["request_rate"] = sent * 10**9 / duration

        latencies = sorted(
            request.end - request.start if request.outcome in SERVED else inf for request in members
        )
        for name, (percent, needed) in PERCENTILES.items():
            covering = [
                latency
                for count, latency in enumerate(latencies, 1)
                if 100 * count >= percent * len(latencies)
            ]
            figures[name] = covering[0] if len(members) >= needed and covering[0] < inf else None
        return figures

    def has_precise_throughput(self, phase: str) -> bool:
        latencies: dict[str, list[int]] = {}
        for request in self._requests:
            if request.outcome in SERVED and phase in (self._classify(request), "all"):
                latencies.setdefault(request.f, []).append(request.end - request.start)
        if not latencies:
            return not self.compute_figures(phase, None)["throughput"]
        return self.measure_duration(phase) >= 20 * max(map(median_low, latencies.values()))

    def _overlaps_fault(self, request: _Request) -> bool:
        return any(start <= request.end and request.start < end for start, end in self._faults)

    def _classify(self, request: _Request) -> str:
        return "during" if self._overlaps_fault(request) else self._find_phase(request.start)

    def _find_phase(self, time: int) -> str:
        if any(start <= time < end for start, end in self._faults):
            return "during"
        return "after" if any(end <= time for _, end in self._faults) else "before"

    def _is_in(self, phase: str, time: int) -> bool:
        return self._start <= time < self._end and phase in (self._find_phase(time), "all")


def _read_requests(events: list[dict[str, Any]]) -> list[_Request]:
    invoked_at = {}
    requests = []
    for event in events:
        process = event.get("process")
        if not isinstance(process, int):
            continue
        if event["type"] == "invoke":
            invoked_at[process] = event["time"]
            continue
        outcome = {"ok": "ok", "fail": "failed", "info": "unknown"}[event["type"]]
        if "timeout" in event.get("error", ""):
            outcome = "timeouts"
        elif event.get("error") in REFUSALS:
            outcome = "rejected"
        requests.append(_Request(event["f"], invoked_at.pop(process), event["time"], outcome))
    assert not invoked_at
    return requests


def _read_faults(events: list[dict[str, Any]]) -> list[tuple[int, int]]:
    invoked_at = {}
    active = {}
    faults = []
    for event in events:
        if event.get("process") != "nemesis":
            continue
        state = event["value"].get("state")
        if state is None:
            invoked_at[event["f"]] = event["time"]
        elif state == "installed":
            active[event["value"]["fault"]] = invoked_at[event["f"]]
        elif event["value"]["fault"] in active:
            faults.append((active.pop(event["value"]["fault"]), event["time"]))
    return faults
