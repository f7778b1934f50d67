"""Results in format 1 open, and keep their meaning although defaults have changed.

The archive has a project whose results commit dc507644e wrote, without the pages, plots and logs.
Each of its plans was run with seed 1, except `split.yaml`, which was given to `chaos` and `shrink`.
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
from weaklink.harness.results.run_directory import load_results, load_saved_plan
from weaklink.harness.results.triage import load_triage
from weaklink.harness.search.failures import load_examples

Output = pytest.CaptureFixture[str]
RESULTS = Path("results")
RUN_COUNT = 15
REPEATABLE = ["brief-fault", "cas-register", "matrix", "power-loss", "register", "set-stale"]
REPEATABLE += ["split"]
# Their workloads now choose other operations, and no option restores the former ones.
UNREPEATABLE = ["bank", "counter", "lock-old-token", "lock-text-token", "queue-duplicate"]
UNREPEATABLE += ["queue-rejected"]
# The check of each run whose verdict would be another by today's rules.
CHANGED_RULES = {"brief-fault": "linearizable", "queue-rejected": "queue"}


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Work in a copy of the project, and check that no test changes what its runs recorded."""
    unpack_data("results_format_1.tar.xz", tmp_path)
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
    sys.modules.pop("store", None)
    assert {path: path.read_bytes() for path in saved} == saved


@pytest.fixture
def without_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("weaklink.harness.report.write_report", lambda *_, **__: [])


def find_run(plan_name: str) -> Path:
    return min(RESULTS.glob(f"{plan_name}/2*"))


@pytest.mark.parametrize("name", REPEATABLE + UNREPEATABLE)
def test_recheck_gives_the_saved_verdicts_and_signature(name: str) -> None:
    saved = load_results(find_run(name))
    rechecked = recheck_run(find_run(name))
    verdicts = {check: outcome.verdict for check, outcome in rechecked.outcomes.items()}
    assert verdicts == {check: entry["verdict"] for check, entry in saved["results"].items()}
    assert rechecked.exit_code == saved["exit_code"]
    signatures = [str(signature) for signature in failure_signatures(rechecked.outcomes)]
    # The saved one also names the system, and the plan if there is no verdict.
    expected = (saved["signature"] or "").partition(": ")[2].removesuffix(f" [{name}]")
    assert signatures == ([expected] if expected else [])
    # All other verdicts were computed again.
    noted = [re.findall("the rules of `(.*?)`", note) for note in rechecked.warnings]
    assert noted == ([[CHANGED_RULES[name]]] if name in CHANGED_RULES else [])


@pytest.mark.parametrize(
    ("name", "exit_code"),
    [("queue-duplicate", EXIT_FAILED), ("set-stale", EXIT_FAILED), ("lock-old-token", EXIT_OK)],
)
@pytest.mark.usefixtures("without_pages")
def test_plan_that_a_user_wrote_gets_todays_defaults(name: str, exit_code: int) -> None:
    saved = load_results(find_run(name))["exit_code"]
    assert main(["run", f"{name}.yaml", "--seed=1"]) == exit_code != saved
    assert main(["run", str(find_run(name) / "plan.yaml")]) == saved
    assert read_plan_format(RESULTS / "latest/plan.yaml") == FORMAT_VERSION
    assert recheck_run(RESULTS / "latest").exit_code == saved


@pytest.mark.parametrize("name", REPEATABLE)
@pytest.mark.usefixtures("without_pages")
def test_replay_is_identical(name: str, capsys: Output) -> None:
    assert main(["replay", str(find_run(name))]) == load_results(find_run(name))["exit_code"]
    assert "identical to the recording" in capsys.readouterr().out


@pytest.mark.parametrize("name", UNREPEATABLE)
@pytest.mark.usefixtures("without_pages")
def test_replay_says_that_it_differs(name: str, capsys: Output) -> None:
    exit_code = main(["replay", str(find_run(name))])
    assert exit_code == load_results(RESULTS / "latest")["exit_code"]
    assert "an earlier version of Weaklink saved the recording" in capsys.readouterr().out


def test_latest_run_is_reported() -> None:
    assert main(["report", "latest"]) == EXIT_OK
    assert (find_run("power-loss") / "report.html").exists()


@pytest.mark.usefixtures("without_pages")
def test_shrunk_plan_is_migrated() -> None:
    run_dir = find_run("split")
    shrunk = run_dir / "shrunk.yaml"
    assert read_plan(shrunk).workload == load_saved_plan(run_dir).workload
    assert main(["run", str(shrunk)]) == EXIT_FAILED


@pytest.mark.slow
@pytest.mark.usefixtures("without_pages")
def test_run_is_shrunk_to_a_plan_in_the_current_format() -> None:
    assert main(["shrink", str(find_run("split"))]) == EXIT_FAILED
    assert read_plan_format(find_run("split") / "shrunk.yaml") == FORMAT_VERSION


def test_failure_is_retried_with_the_plan_that_found_it() -> None:
    base = read_plan(Path("split.yaml"))
    (example,) = load_examples(RESULTS, [base])
    assert example.plan.workload.options["cold_ratio"] == 0
    other = read_plan(Path("split.yaml"), ["workload.level=causal"])
    assert not list(load_examples(RESULTS, [other]))


def test_no_run_is_skipped() -> None:
    assert len(campaign_stats.load_run_summaries(RESULTS)) == RUN_COUNT
    assert not campaign_stats.describe_skipped_runs(RESULTS)
    (tally,) = campaign_stats.load_tallies(RESULTS).values()
    assert tally.exit_codes == {EXIT_FAILED: 1}
    failed = (load_results(find_run(name)) for name in ("split", "lock-old-token", "brief-fault"))
    signatures = {group.signature for group in load_triage(RESULTS).groups}
    assert signatures == {results["signature"] for results in failed}


def test_results_are_merged(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WEAKLINK_SESSION", "night")
    main(["merge", "results", "--results-dir=merged"])
    merged = Path("merged")
    assert len(campaign_stats.load_run_summaries(merged)) == RUN_COUNT
    assert len(campaign_stats.load_tallies(merged)) == 1
    assert json.loads((merged / "failures.json").read_text()).keys() >= {
        load_results(find_run("split"))["signature"]
    }
    assert "fencing token" in (merged / "index.html").read_text()
    assert recheck_run(min(merged.glob("queue-duplicate/2*"))).exit_code == EXIT_OK
