"""The passes of a plan that means something else never show a fix. Those of the same plan do."""

from __future__ import annotations

from itertools import product
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.counts import make_counts
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.parser import PlanDraft, read_plan
from weaklink.harness.plan.schema import Plan, PlanDocument
from weaklink.harness.results.run_counts import SignatureTracker
from weaklink.harness.results.run_origin import Purpose, RunOrigin, trace_origin

KILL = {"fault": "kill", "targets": "leader", "at": "1s"}
PAUSE = {"fault": "pause", "targets": "n1", "at": "2s"}
BASE = {
    "system": {"name": "raft", "bug": "no-lease"},
    "workload": {"name": "register", "keys": 2},
    "nemesis": [KILL, PAUSE],
    "excluded_episodes": {"pause": "A reason."},
    "fuzz": {"excluded_faults": {"pause": "A reason."}},
}
# The new values of each key.
MEANINGFUL_EDITS: dict[str, list[Any]] = {
    "system": ["raft", "craq", {"name": "raft", "bug": "other"}],
    "workload": ["register", {"name": "counter", "keys": 2}, {"name": "register", "keys": 3}],
    "nemesis": [[], "standard", [KILL], [PAUSE, KILL], [KILL | {"targets": "n2"}, PAUSE]],
    "excluded_episodes": [{}, {"isolate": "A reason."}],
    "unavailable_episodes": [{"isolate": "A reason."}],
    "short_waits": [{"failover": "2s"}],
    "calibration": [{"clients": 2}],
    "nemesis_interval": ["1s"],
    "time_limit": ["1s"],
    "wait_until_ready": [True],
    "concurrency": [1, "2n"],
    "rate": [1, "unlimited"],
    "burst_on_role_change": [5],
    "pinned_clients": [{"readers": 1}],
    "route": [{"reads": "leader"}],
    "ops": [[], [{"at": "1s"}]],
    "nodes": [5],
    "hosts": ["namespaces"],
    "recovery_time": ["1m"],
    "refusals": ["status-429"],
    "limits": [{"p50": "1s"}],
    "checkers": ["availability"],
    "expect": [{"linearizable": "invalid"}],
    "accept_gaps": ["check-skipped"],
    "thresholds": [{"min_ok_ops": 0}, {"all_faults_applied": False}],
    "stop_on": ["invalid", "never"],
    "logs": [{"allow": "panic"}],
    "service_times": [{"send": {"Append": "1ms"}}],
    "driver_options": [{"invariants": False}],
    "secrets": ["UNSET_VARIABLE"],
    "fuzz": [{}, {"excluded_faults": {"kill": "A reason."}}, BASE["fuzz"] | {"cluster_sizes": 5}],
}
HARMLESS_EDITS: dict[str, list[Any]] = {
    "name": ["renamed"],
    "title": ["A title"],
    "description": ["A description."],
    "seed": [7],
    "test_count": [9],
    "time_limit": ["20s", "20000ms"],  # The default.
    "excluded_episodes": [{"pause": "Another reason."}],
    "fuzz": [{"excluded_faults": {"pause": "Another reason."}}],
}
SAMPLING_PURPOSES = [purpose for purpose in Purpose if purpose.is_sample]


def parse(driver: DriverMode, **edits: Any) -> Plan:
    plan = PlanDraft(BASE | {"driver": driver.value} | edits).parse().require_valid()
    return replace(plan, path=Path("store.yaml"))


def trace(plan: Plan, purpose: Purpose | None = None) -> RunOrigin:
    return trace_origin(plan, PlanOverrides(), purpose)


def is_resolved(failing: RunOrigin, passing: RunOrigin) -> bool:
    tracker = SignatureTracker("bug")
    tracker.add_rows([replace(make_counts("store", 0, 20), origin=failing)], ())
    tracker.add_rows([replace(make_counts("store", 1000), origin=passing)], ())
    return tracker.is_fixed


def test_every_key_of_a_plan_is_edited() -> None:
    assert {"driver", *MEANINGFUL_EDITS, *HARMLESS_EDITS} == set(PlanDocument.__struct_fields__)


@pytest.mark.parametrize("driver", DriverMode)
@pytest.mark.parametrize(("edits", "resolves"), [(MEANINGFUL_EDITS, False), (HARMLESS_EDITS, True)])
def test_edited_plan_resolves_a_failure_only_if_it_means_the_same(
    driver: DriverMode, edits: dict[str, list[Any]], resolves: bool
) -> None:
    original = trace(parse(driver))
    for key, values in edits.items():
        for value in values:
            edited = trace(parse(driver, **{key: value}))
            for purpose in SAMPLING_PURPOSES:
                origins = (replace(origin, purpose=purpose) for origin in (original, edited))
                assert is_resolved(*origins) == resolves, (key, value, purpose)


def test_only_samples_with_the_same_driver_and_purpose_resolve_a_failure() -> None:
    origins = [trace(parse(driver), purpose) for driver, purpose in product(DriverMode, Purpose)]
    for failing, passing in product(origins, repeat=2):
        assert is_resolved(failing, passing) == (failing == passing and failing.purpose.is_sample)


def test_key_depends_on_the_file_but_not_on_comments_secrets_or_how_it_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def trace_file(name: str, comment: str = "", token: str = "first-long-secret") -> RunOrigin:
        path = Path(name)
        path.parent.mkdir(parents=True, exist_ok=True)
        system = "{command: [store], environment: {TOKEN: '${TOKEN}'}}"
        path.write_text(f"{comment}\nsystem: {system}\nworkload: register")
        return trace(read_plan(path, environ={"TOKEN": token}))

    monkeypatch.chdir(tmp_path)
    original = trace_file("prod/store.yaml")
    assert original == trace_file(f"{tmp_path}/prod/store.yaml", "# Note", "second-long-secret")
    assert not is_resolved(original, trace_file("staging/store.yaml"))

    saved = trace_file("results/store/20300101T000000.000+0000/shrunk.yaml")
    assert (saved.purpose, saved.parent) == (Purpose.RERUN, "store/20300101T000000.000+0000")
