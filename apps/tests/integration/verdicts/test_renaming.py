"""Renaming may make a verdict unknown, but never switches it between valid and invalid.

Each test runs one generated application with neutral names, and then under several consistent
renamings of its operations, JSON members, paths and messages. All are whole simulated runs.
"""

from __future__ import annotations

import random
from dataclasses import replace
from pathlib import Path

import pytest

from apps.tests.integration.verdicts.ticket_plans import (
    CHECKS,
    STYLES,
    Names,
    Scenario,
    run_scenario,
)
from tests.support.suites_plugin import list_seed_params
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK

APPLICATIONS = 250
RENAMINGS = 8

# Words to which a tool might attach a meaning.
OPERATIONS = [
    "read", "get", "elements", "exists", "write", "add", "cas", "acquire", "release", "dequeue",
    "pop", "txn", "delete", "watch", "kill",
]  # fmt: skip
MEMBERS = [
    "error", "errors", "ok", "success", "status", "message", "code", "data", "found", "exists",
    "next", "total", "last", "has_more", "fehler",
]  # fmt: skip
PATHS = ["/login", "/sign-in", "/auth", "/error", "/health", "/search", "/anmelden"]
TEXTS = ["not found", "error", "no such ticket", "READONLY", "ok", "timeout", "nicht gefunden"]


def draw_names(rng: random.Random) -> Names:
    operations = rng.sample(OPERATIONS, 2)
    paths = rng.sample(PATHS, 2)
    return Names(*operations, *paths, *rng.sample(MEMBERS, 4), rng.choice(TEXTS))


@pytest.mark.parametrize("seed", list_seed_params(APPLICATIONS, quick=0, slow=3, nightly=8))
@pytest.mark.linux
def test_renaming_never_switches_the_verdict(seed: int, tmp_path: Path) -> None:
    rng = random.Random(seed)
    original = Scenario(
        check=rng.choice(list(CHECKS)),
        fault=rng.choice(["none", "step"]),
        defect=rng.choice(["", "drops writes"]),
        style=rng.choice(STYLES),
    )
    renamed = [replace(original, names=draw_names(rng)) for _ in range(RENAMINGS)]
    by_exit_code = {}
    for scenario in (original, *renamed):
        run, _ = run_scenario(scenario, tmp_path, seed=seed, rate=30, time_limit="500ms")
        by_exit_code[run.exit_code] = scenario, run.summary
    assert not {EXIT_OK, EXIT_FAILED} <= by_exit_code.keys(), by_exit_code
    assert original.defect or EXIT_FAILED not in by_exit_code, by_exit_code[EXIT_FAILED]
