"""The life of an accepted finding: new, accepted, fixed and removed."""

from __future__ import annotations

import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

from weaklink.apps.sweep.acceptance import load_accepted_findings
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_USAGE
from weaklink.harness.cli.main import main
from weaklink.harness.report.text.github import select_active_groups
from weaklink.harness.results.triage import load_triage

pytestmark = pytest.mark.usefixtures("skip_plots")

PLAN = """
system:
  services:
    pay: {stub: {POST /charges: {status: 201, idempotency_key: Idempotency-Key}}}
    api: {command: ["PYTHON", "SHOP", api, "{client}", "{data}", "{pay}", buggy]}
  timeout: 15s
workload: {operations: {order: {post: /orders, json: {id: "{unique}"}, service: api}}}
driver: sim
time_limit: 2s
rate: 4
settle: 2s
""".replace("PYTHON", sys.executable).replace("SHOP", str(Path(__file__).with_name("shop.py")))
SWEEP = ["sweep", "shop.yaml", "--jobs=1", "--junit-xml=junit.xml"]


def list_junit_problems() -> list[tuple[str, str]]:
    elements = ElementTree.parse("junit.xml").iterfind(".//testcase/*[@type]")
    return [(element.tag, element.attrib["type"]) for element in elements]


def test_finding_fails_until_accepted_and_its_entry_is_removed_once_fixed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    plan = Path("shop.yaml")
    accepted = Path("shop.accepted.yaml")
    results = Path("results")
    plan.write_text(PLAN)
    accepted.write_text("\nignored: [a]")
    assert main(SWEEP) == EXIT_USAGE and not results.exists()
    assert "shop.accepted.yaml:2" in capsys.readouterr().err

    accepted.write_text("ignore: [POST /charges.id]")
    assert main([*SWEEP, "--service=pay"]) == EXIT_FAILED
    output = capsys.readouterr()
    assert "DOUBLED" in output.err and "2 calls to pay POST /charges, normally 1" in output.out
    assert "Varies" not in output.out and list_junit_problems() == [("failure", "different")]
    (group,) = select_active_groups(load_triage(results))
    assert group.failure_report and "FAULT: lose-reply" in group.failure_report.read_text()

    assert main(["accept", "shop.yaml", "--outcome=doubled", "--reason=Issue 481"]) == EXIT_OK
    assert main([*SWEEP, "--effect=lose-reply", "--fail-fast"]) == EXIT_OK
    assert list_junit_problems() == [("skipped", "accepted")]
    assert not select_active_groups(load_triage(results))
    assert "Issue 481" in (results / "index.html").read_text()

    plan.write_text(PLAN.replace("buggy", "fixed"))
    capsys.readouterr()
    assert main(SWEEP) == EXIT_OK and "no longer occurs" in capsys.readouterr().out
    assert main(["accept", "shop.yaml"]) == EXIT_OK
    assert load_accepted_findings(accepted).ignore and not load_accepted_findings(accepted).entries
