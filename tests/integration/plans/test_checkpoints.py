"""The checkpoint after an episode is quick, waits for a lag, and finds that episode's damage."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.fakes.lagging_store import LaggingStore
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import Verdict
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.build.generators import GeneratorBuilder
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.service_check import STAGE_F, RunStage
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.run.series import plan_next_run
from weaklink.nemesis.recorded.episodes import EPISODE_END_F, find_episodes

pytestmark = pytest.mark.quick

PAUSE = {"fault": "pause", "targets": "n1", "duration": "200ms"}
EPISODES = [
    {"episode": "before", **PAUSE},
    {"episode": "crash", "fault": "kill", "targets": "n2", "duration": "200ms"},
    {"episode": "after", **PAUSE},
]
STALE = {"stale_reads": True}
ACKED = {"redelivery_time": "1s", "abandon_ratio": 0}


class Run:
    """A run of three episodes, of which the second sets off the store's defect."""

    def __init__(self, workload: dict[str, Any], system: Any, **keys: Any) -> None:
        plan = {"name": "checkpoints", "system": system, "workload": workload, "seed": 1}
        plan |= {"nemesis": EPISODES, "time_limit": "1ms", "concurrency": 6, "rate": 60, **keys}
        built = load_built_plan(plan)
        histories: list[History] = []
        options = RunOptions(
            findings_only=True, on_checked=lambda history, _: histories.append(history)
        )
        self.result = run_plan(built, options)
        table = self.result.episode_table
        self.next_plan = plan_next_run(built.plan, built.system, self.result, table)
        self.workload = built.workload
        self.history = histories[0]
        self.ends = list(self.history.observations(EPISODE_END_F))

    def list_passes(self) -> list[bool]:
        """Return whether the history was found valid at the end of each episode."""
        return [episode.outcome.is_checked for episode in find_episodes(self.history)]

    def list_findings(self) -> list[Finding]:
        outcomes = [self.result.results[name] for name in self.workload.checkers]
        return [finding for outcome in outcomes for finding in outcome.findings]

    def list_final_codes(self) -> list[str]:
        return [finding.code for finding in self.list_findings()]

    def measure_checks(self) -> list[Nanos]:
        """Return how long the service check and the checkpoint took after each episode."""
        starts = self._list_stage_times(RunStage.SERVICE_CHECK)
        return [end.time - max(time for time in starts if time < end.time) for end in self.ends]

    def measure_final_reads(self) -> Nanos:
        return self.history.end_time - self._list_stage_times(RunStage.FINAL_READS)[0]

    def _list_stage_times(self, stage: RunStage) -> list[Nanos]:
        return [mark.time for mark in self.history.observations(STAGE_F) if mark.value == stage]


def run_store(name: str, options: dict[str, Any] | None = None, **store: Any) -> Run:
    keys = store.pop("keys", {})
    system = {"name": f"{LaggingStore.__module__}:LaggingStore", "kind": name, **store}
    return Run({"name": name, **(options or {})}, system, **keys)


@pytest.mark.parametrize(
    ("name", "options"),
    [
        ("set", {}),
        ("set", STALE),
        ("counter", {}),
        ("counter", STALE),
        ("queue", {}),
        ("total-queue", {}),
        ("lock", {}),
        ("maelstrom-g-set", {}),
        ("maelstrom-pn-counter", {}),
    ],
)
def test_checkpoint_of_a_correct_store_is_quick(name: str, options: dict[str, Any]) -> None:
    run = run_store(name, options, timeouts=3)
    assert run.result.exit_code == EXIT_OK
    assert run.list_passes() == [True] * 3
    assert max(run.measure_checks()) < 150 * MS


@pytest.mark.parametrize(
    ("name", "options", "lag_ms"),
    [
        ("set", STALE, 300),
        ("set", STALE, 40_000),
        ("counter", STALE, 40_000),
        ("queue", {}, 3_000),
        ("total-queue", {}, 3_000),
        ("maelstrom-g-set", {}, 12_000),
        ("maelstrom-pn-counter", {}, 12_000),
    ],
)
def test_checkpoint_waits_for_a_lag(name: str, options: dict[str, Any], lag_ms: int) -> None:
    run = run_store(name, options, lag_ms=lag_ms)
    assert run.result.exit_code == EXIT_OK
    assert run.list_passes() == [True] * 3
    assert min(run.measure_checks()) >= lag_ms * MS // 2


@pytest.mark.parametrize("name", ["queue", "total-queue"])
def test_final_drain_waits_for_a_lag_by_itself(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(GeneratorBuilder, "_choose_final_read_delay", lambda *_: 0)  # As if live.
    assert run_store(name, lag_ms=3_000).result.exit_code == EXIT_OK


@pytest.mark.parametrize("name", ["set", "counter"])
def test_recovery_time_extends_the_wait(name: str) -> None:
    assert run_store(name, STALE, lag_ms=90_000).result.exit_code == EXIT_FAILED
    patient = run_store(name, STALE, lag_ms=90_000, keys={"recovery_time": "40s"})
    assert patient.result.exit_code == EXIT_OK


@pytest.mark.parametrize("name", ["set", "counter"])
def test_lagging_store_is_told_the_option_that_allows_it(name: str) -> None:
    run = run_store(name, lag_ms=300)
    assert run.result.exit_code == EXIT_FAILED
    findings = run.list_findings()
    assert findings and all("`stale_reads: true`" in finding.remedy for finding in findings)


@pytest.mark.parametrize(
    ("name", "options", "defect", "code", "longest_wait_s"),
    [
        ("set", {}, "loses", "element-lost", 6),
        ("set", STALE, "loses", "element-lost", 6),
        ("set", {}, "hides", "element-missing-on-node", 11),
        ("set", STALE, "hides", "element-missing-on-node", 66),
        ("counter", {}, "loses", "counter-too-low", 1),
        ("counter", STALE, "loses", "element-lost", 66),
        ("counter", STALE, "hides", "element-missing-on-node", 66),
        ("counter", STALE, "repeats", "counter-too-high", 1),
        ("queue", {}, "loses", "element-lost", 11),
        ("total-queue", {"put_ratio": 0.8}, "loses", "element-lost", 11),
        ("queue", {}, "repeats", "duplicate-delivery", 1),
        ("acked-queue", ACKED | {"put_ratio": 0.8}, "loses", "element-lost", 2),
        ("maelstrom-g-set", {}, "loses", "element-lost", 17),
        ("maelstrom-g-counter", {}, "loses", "wrong-final-sum", 17),
    ],
)
def test_damage_is_found_in_its_episode_and_awaited_only_once(
    name: str, options: dict[str, Any], defect: str, code: str, longest_wait_s: int
) -> None:
    no_removes = {"delete_ratio": 0} if name == "set" else {}
    run = run_store(name, options | no_removes, defect=defect)
    assert run.list_passes() == [True, False]
    assert code in run.list_final_codes()
    assert run.measure_checks()[1] < longest_wait_s * SECOND
    assert run.measure_final_reads() < SECOND


@pytest.mark.parametrize(("name", "options"), [("queue", {}), ("set", {"delete_ratio": 0})])
def test_known_loss_gets_a_short_wait(name: str, options: dict[str, Any]) -> None:
    first = run_store(name, options, defect="loses")
    assert first.next_plan and first.next_plan.short_waits.checkpoint == 2 * SECOND
    later = run_store(name, options, defect="loses", keys={"short_waits": {"checkpoint": "2s"}})
    assert later.list_final_codes() == first.list_final_codes()
    assert later.measure_checks()[1] < 3.5 * SECOND < first.measure_checks()[1]


def test_checkpoint_does_not_wait_for_abandoned_messages() -> None:
    run = run_store("acked-queue", ACKED | {"abandon_ratio": 0.5})
    assert run.result.exit_code == EXIT_OK
    assert max(run.measure_checks()) < 150 * MS


def test_verdict_of_a_checkpoint_stays_although_the_updates_arrive_later() -> None:
    keys = {"stop_on": "never"}
    run = run_store("set", {**STALE, "delete_ratio": 0}, defect="for-a-while", keys=keys)
    on_its_own = run.workload.checkers["lost-writes"].check(run.history, UnlimitedBudget())
    assert on_its_own.verdict == Verdict.VALID
    assert run.list_final_codes() == ["element-missing-on-node"]


@pytest.mark.parametrize(
    ("name", "options", "defect"),
    [("queue", {}, "loses"), ("counter", {"distinct_amounts": False}, "repeats")],
)
def test_unknown_outcomes_of_an_earlier_episode_excuse_nothing_on_a_new_key(
    name: str, options: dict[str, Any], defect: str
) -> None:
    def find_exit_code(*, renew_keys: bool, defect: str) -> int:
        run = run_store(name, {**options, "renew_keys": renew_keys}, timeouts=4, defect=defect)
        return run.result.exit_code

    assert find_exit_code(renew_keys=False, defect=defect) == EXIT_OK
    assert find_exit_code(renew_keys=True, defect=defect) == EXIT_FAILED
    assert find_exit_code(renew_keys=True, defect="") == EXIT_OK


def test_set_sends_the_remove_that_the_users_client_defines() -> None:
    assert "element-resurrected" in run_store("set", defect="ignores-remove").list_final_codes()
    assert run_store("set", {"delete_ratio": 0}, defect="ignores-remove").result.exit_code == 0


@pytest.mark.parametrize("has_episodes", [False, True])
@pytest.mark.parametrize(("defect", "exit_code"), [("", EXIT_OK), ("endless-lease", EXIT_FAILED)])
def test_lease_must_expire(defect: str, exit_code: int, has_episodes: bool) -> None:
    keys = {"time_limit": "8s"} if has_episodes else {"time_limit": "8s", "nemesis": []}
    run = run_store("lock", {"lease": "500ms"}, defect=defect, keys=keys)
    assert run.result.exit_code == exit_code
    assert ("never expired" in run.result.summary) == bool(defect)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "name"),
    [
        *(("raft", name) for name in ("kv", "append", "rw-register", "counter", "queue", "bank")),
        *(("raft", name) for name in ("kafka", "long-fork", "adya", "sequential", "causal")),
        *(("raft", name) for name in ("set-full", "comments", "total-queue", "unordered-queue")),
        *(("zookeeper", f"zookeeper-{name}") for name in ("counter", "config", "queue")),
        ("zookeeper", "zookeeper-list-append"),
    ],
)
def test_bundled_system_is_never_accused_after_an_episode(system: str, name: str) -> None:
    run = Run({"name": name}, system)
    assert run.list_passes() == [True] * 3
    assert run.result.exit_code == EXIT_OK
