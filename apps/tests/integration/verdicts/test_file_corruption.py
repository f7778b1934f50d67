"""Verdicts on a simulated program whose files are damaged."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.integration.verdicts.test_file_corruption import (
    check_damage_after_power_failure,
    check_refusal_to_start,
    check_store_without_checksums,
    list_problems,
    run_store,
)
from tests.support.builders.quorum_store import CORRUPTION

LATER_AT_N2 = "if node == 'n2' and time.monotonic() > started + 7: "
OPERATIONS = {
    "operations": {"add": {"post": "/7"}, "look": {"get": "/"}},
}


@pytest.fixture(autouse=True)
def project_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("weaklink.harness.run.saving._render_report", lambda *_, **__: [])


@pytest.mark.parametrize("on_request", ["", "is_failing and os._exit(1)"])
def test_store_that_starts_but_does_not_serve_passes(on_request: str) -> None:
    assert list_problems(run_store(on_damage="is_failing = True", on_request=on_request)) == {}


@pytest.mark.parametrize(
    ("on_request", "check"),
    [
        (LATER_AT_N2 + "os._exit(1)", "node-crashes"),
        (LATER_AT_N2 + "print('bad checksum', flush=True)", "logs"),
        ("node == 'n1' and print('bad checksum', flush=True)", "logs"),
    ],
)
def test_damage_excuses_neither_other_nodes_nor_earlier_events(on_request: str, check: str) -> None:
    assert list_problems(run_store(on_request=on_request))[check] == "invalid"


@pytest.mark.parametrize("on_damage", ["sys.exit(1)", "is_failing = True"])
def test_outage_of_a_fixed_primary_is_unknown(on_damage: str) -> None:
    requests = {"add": {"post": "/{value}", "node": "n1"}, "elements": {"get": "/", "node": "n2"}}
    options = {"on_damage": on_damage, "system": {"client": {"http": requests}}}
    result = run_store(**options)
    assert list_problems(result) == {"availability": "unknown"}
    assert "n1 refused" in result.results["availability"].message
    assert not list_problems(run_store(**options, nemesis=[CORRUPTION | {"allow_outage": True}]))


def test_damaged_node_that_serves_explains_no_outage() -> None:
    result = run_store(
        on_damage="pass", on_request=LATER_AT_N2 + "is_failing = True", time_limit="9s"
    )
    assert list_problems(result)["availability"] == "invalid"


def test_run_without_later_reads_passes_only_if_the_gap_is_accepted() -> None:
    options = {"nodes": 1, "workload": OPERATIONS, "nemesis": [CORRUPTION | {"allow_outage": True}]}
    assert list_problems(run_store(**options)) == {"corruption": "unknown"}
    assert run_store(**options, accept_gaps=["no-read-after-corruption"]).exit_code == 0


def test_fault_that_finds_no_file_makes_the_run_unknown() -> None:
    result = run_store(nemesis=[CORRUPTION | {"files": "*.db"}])
    assert list_problems(result) == {"faults-applied": "unknown"}


def test_store_without_checksums_fails() -> None:
    check_store_without_checksums("sim")


@pytest.mark.parametrize(
    "options",
    [{}, {"system": {"restart": "always"}}, {"workload": OPERATIONS}],
    ids=["plain", "restarted", "custom operations"],
)
def test_store_that_refuses_to_start_passes(options: dict[str, Any]) -> None:
    check_refusal_to_start(options)


def test_damage_survives_a_power_failure() -> None:
    check_damage_after_power_failure({"driver": "sim"})
