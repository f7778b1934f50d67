"""The bundled plans detect each deliberately broken system within a few seeds."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from tests.support.suites_plugin import list_variant_params
from weaklink.harness.build.build import load_plan
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

# These measure the plans' detection power, which changes only with the plans.
MAX_SEEDS = 20
KNOWN_FAILING_SEEDS = {  # Tried first.
    **{"mid_read": [2], "no_resend": [1], "no_lease": [1], "dirty_newest": [4]},
    **{"reads_without_round": [6], "leader_serves_early": [54]},
}

DETECTED_BY = {  # Maps a system to the plan and the checker that detect it.
    "forgetful_craq": ("craq-kill-all", "linearizable"),
    "head_read": ("chain-spread", "linearizable"),
    "mid_read": ("chain-spread", "linearizable"),
    "ack_early": ("chain-spread", "linearizable"),
    "no_resend": ("craq-kill-slow", "linearizable"),
    "no_dedup": ("craq-packet", "linearizable"),
    "no_lease": ("craq-partition", "linearizable"),
    "lease_from_receipt": ("craq-leases", "linearizable"),
    "oldtail_not_stopped": ("craq-kill-slow", "linearizable"),
    "ack_skips": ("craq-packet", "linearizable"),
    "dirty_newest": ("craq-kill-middle", "linearizable"),
    "clean_without_query": ("craq-slow-replica", "linearizable"),
    "ack_marks_all": ("craq-hot-keys", "linearizable"),
    "cas_on_dirty": ("craq-packet", "linearizable"),
    "promote_keeps_dirty": ("craq-kill-tail", "linearizable"),
    "twice_in_the_log": ("raft-packet", "linearizable"),
    "forgetful_zookeeper": ("zookeeper-kill-all", "linearizable"),
    "reads_without_round": ("raft-partition", "linearizable"),
    "leader_serves_early": ("raft-kill-all", "linearizable"),
    "sync_local": ("zookeeper-sync-reads", "linearizable"),
    "read_passes_own_write": ("zookeeper-pipeline", "zookeeper"),
    "watch_after_reply": ("zookeeper-watches", "zookeeper"),
    "ephemeral_leak": ("zookeeper-sessions", "zookeeper"),
    "partial_multi": ("zookeeper-multi", "zookeeper"),
}
SLOW_SUITE_SYSTEMS = (
    "forgetful_craq",
    "mid_read",
    "twice_in_the_log",
    "sync_local",
    "watch_after_reply",
)


@pytest.mark.parametrize("system", list_variant_params(DETECTED_BY, slow=SLOW_SUITE_SYSTEMS))
def test_broken_system_is_detected_by_black_box_checker(system: str) -> None:
    plan, checker = DETECTED_BY[system]
    override = "stop_on=invalid" if checker == "linearizable" else "time_limit=8s"
    base_plan = load_plan(find_bundled_plan(plan), [override])
    broken = ComponentSpec(f"tests.support.fakes.broken_systems:{system}", base_plan.system.options)
    verdicts = []
    for seed in (*KNOWN_FAILING_SEEDS.get(system, ()), *range(MAX_SEEDS)):
        seeded_plan = replace(base_plan, system=broken, seed=seed)
        outcome = run_plan(seeded_plan, RunOptions(started=datetime(2026, 1, 1, tzinfo=UTC)))
        verdicts.append(outcome.results[checker].verdict)
        if verdicts[-1] == "invalid":
            return
    pytest.fail(f"{system} passed {plan}: {verdicts}")
