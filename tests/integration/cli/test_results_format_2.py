"""Results in format 2 open, and keep their meaning although defaults have changed.

The archive has a project whose results commit 8db40f7ab wrote, without the pages, plots and logs.
Each of its plans was run with seed 1, except `accepted.yaml`, which was given to `chaos` and
`accept`.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.paths import ROOT, unpack_data
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK
from weaklink.harness.check.recheck import recheck_run
from weaklink.harness.cli.main import main
from weaklink.harness.plan.migration import FORMAT_VERSION, read_plan_format
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.results import campaign_stats
from weaklink.harness.results.outcomes import failure_signatures
from weaklink.harness.results.run_directory import load_results
from weaklink.harness.results.triage import load_triage
from weaklink.harness.search.accepted_file import load_accepted
from weaklink.harness.search.failures import load_examples

RESULTS = Path("results")
PASSING = ["counter", "endless-lease", "raft-episodes", "remove-ignored"]
FAILING = ["accepted", "episodes", "queue-episodes", "set-episodes"]
# Format 2 reported only one kind of violation for each check.
GAINED_SIGNATURES = {"accepted": "linearizable: lost-write"}


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Work in a copy of the project, and check that no test changes what its runs recorded."""
    unpack_data("results_format_2.tar.xz", tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    # Otherwise the age of the archive would matter.
    monkeypatch.setattr("weaklink.harness.results.failure_db.prune_old_results", lambda *_: None)
    if not (ROOT / "apps").exists():  # The plans have the keys of application testing too.
        for plan in RESULTS.glob("*/*/*.yaml"):
            plan.write_text(re.sub(r"(?m)^(properties|observe): ..\n", "", plan.read_text()))
    names = ("plan.yaml", "history.jsonl", "results.json")
    saved = {path: path.read_bytes() for name in names for path in RESULTS.glob(f"*/2*/{name}")}
    yield
    sys.modules.pop("shelf", None)
    assert {path: path.read_bytes() for path in saved} == saved


@pytest.fixture
def without_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("weaklink.harness.report.write_report", lambda *_, **__: [])


def find_run(plan_name: str) -> Path:
    return min(RESULTS.glob(f"{plan_name}/2*"))


@pytest.mark.parametrize("name", PASSING + FAILING)
def test_recheck_gives_the_saved_verdicts_and_signature(name: str) -> None:
    saved = load_results(find_run(name))
    rechecked = recheck_run(find_run(name))
    verdicts = {check: outcome.verdict for check, outcome in rechecked.outcomes.items()}
    assert verdicts == {check: entry["verdict"] for check, entry in saved["results"].items()}
    assert rechecked.exit_code == saved["exit_code"]
    signatures = [str(signature) for signature in failure_signatures(rechecked.outcomes)]
    expected = (saved["signature"] or "").partition(": ")[2]  # It also names the system.
    assert sorted(signatures) == sorted(filter(None, [expected, GAINED_SIGNATURES.get(name)]))


@pytest.mark.parametrize("name", ["counter", "episodes", "remove-ignored", "set-episodes"])
@pytest.mark.usefixtures("without_pages")
def test_saved_plan_gives_the_saved_result_again(name: str) -> None:
    saved = load_results(find_run(name))["exit_code"]
    assert main(["run", str(find_run(name) / "plan.yaml")]) == saved
    assert read_plan_format(RESULTS / "latest/plan.yaml") == FORMAT_VERSION
    assert recheck_run(RESULTS / "latest").exit_code == saved


@pytest.mark.parametrize("name", ["episodes", "raft-episodes"])
def test_run_with_episodes_is_reported(name: str) -> None:
    assert main(["report", str(find_run(name))]) == EXIT_OK
    table = (find_run(name) / "report.html").read_text().partition('<table id="episodes">')[2]
    assert "isolate" in table.partition("</table>")[0]


@pytest.mark.parametrize("name", ["episodes", "queue-episodes", "raft-episodes", "set-episodes"])
def test_check_gives_a_run_with_episodes_its_table(
    name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    main(["check", str(find_run(name)), "--json"])
    table = json.loads(capsys.readouterr().out)["episode_table"]
    assert table["rows"] and bool(table["findings"]) == (name in FAILING)
    failovers = [row["cells"]["failover"] for row in table["rows"] if "failover" in row["cells"]]
    assert all(cell["symptoms"] for cell in failovers)  # None claims that a node took over.


def test_no_run_is_skipped() -> None:
    assert len(campaign_stats.load_run_summaries(RESULTS)) == len(PASSING + FAILING)
    assert not campaign_stats.describe_skipped_runs(RESULTS)
    (tally,) = campaign_stats.load_tallies(RESULTS).values()
    assert tally.exit_codes == {EXIT_FAILED: 1}
    signatures = {group.signature for group in load_triage(RESULTS).groups}
    assert signatures == {load_results(find_run(name))["signature"] for name in FAILING}


def test_failure_is_retried_with_the_plan_that_found_it() -> None:
    (example,) = load_examples(RESULTS, [read_plan(Path("accepted.yaml"))])
    assert example.plan.seed == 1


def test_acceptance_still_covers_the_failure_that_it_was_made_for() -> None:
    entries = load_accepted(Path("accepted.accepted.yaml"), Path("accepted.yaml")).select_entries()
    (signature,) = entries
    assert entries[signature].seen
    today = failure_signatures(recheck_run(find_run("accepted")).outcomes)
    assert signature in {f"toy: {each}" for each in today}


def test_results_are_merged(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WEAKLINK_SESSION", "night")
    main(["merge", "results", "--results-dir=merged"])
    merged = Path("merged")
    assert len(campaign_stats.load_run_summaries(merged)) == len(PASSING + FAILING)
    failures = json.loads((merged / "failures.json").read_text())
    assert load_results(find_run("accepted"))["signature"] in failures
