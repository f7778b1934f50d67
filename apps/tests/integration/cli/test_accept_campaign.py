"""Sweeps and campaigns share the file of accepted failures."""

from __future__ import annotations

import os
from pathlib import Path

from tests.integration.cli.test_accept_campaign import (
    ACCEPTED_FILE,
    ONE_RUN,
    checks as checks,
    fail_and_accept,
)
from weaklink.apps.sweep.acceptance import load_accepted_findings
from weaklink.apps.sweep.result import SweepState
from weaklink.harness.cli.main import main
from weaklink.harness.results.run_directory import write_json


def test_sweep_and_campaign_keep_each_others_entries() -> None:
    ACCEPTED_FILE.write_text("failures: [{check: data, code: old, reason: Swept}]")
    swept = load_accepted_findings(ACCEPTED_FILE)
    state_file = Path("results/sweeps/a/sweep.json")
    state_file.parent.mkdir(parents=True)
    write_json(state_file, SweepState("", {}, 0, source="a.yaml", obsolete=swept))
    os.utime(state_file, (0, 0))
    fail_and_accept()
    assert load_accepted_findings(ACCEPTED_FILE).failures == swept.failures

    os.utime(state_file, (2**32, 2**32))
    assert main(["accept", "a.yaml"]) == 0
    assert not load_accepted_findings(ACCEPTED_FILE).failures
    assert main(["chaos", "a.yaml", *ONE_RUN]) == 0
