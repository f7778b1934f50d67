"""Every test belongs to a scheduled workflow, and every workflow keeps what a failure leaves."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.paths import ROOT, list_tracked_files

pytestmark = pytest.mark.quick

WORKFLOWS = {
    path.stem: yaml.safe_load(path.read_text()) for path in (ROOT / ".github/workflows").iterdir()
}
TRIGGERS = True  # YAML reads the key `on` as true.
SHARD_COMMAND = re.compile(r"make real PART=(\S+) SHARD=\$\{\{ matrix\.shard \}\}/(\d+)")
TEST_COMMAND = re.compile(r"make (test|real|night)|\.ci/run|pytest|weaklink run")
FIRST_VERSION_ON_NODE_24 = {
    "cache": 5,
    "checkout": 5,
    "download-artifact": 7,
    "setup-go": 6,
    "setup-micromamba": 3,
    "setup-node": 5,
    "setup-python": 6,
    "upload-artifact": 6,
}


def list_commands(job: dict[str, Any]) -> list[str]:
    return [step["run"] for step in job["steps"] if "run" in step]


def list_scheduled_parts() -> list[str]:
    """Return the directories of which a scheduled job runs every shard."""
    parts = []
    for workflow in WORKFLOWS.values():
        if "schedule" not in workflow[TRIGGERS]:
            continue
        for job in workflow["jobs"].values():
            for match in filter(None, map(SHARD_COMMAND.fullmatch, list_commands(job))):
                every_shard = list(range(1, int(match[2]) + 1))
                assert job["strategy"] == {"fail-fast": False, "matrix": {"shard": every_shard}}
                parts.append(match[1])
    return parts


def test_every_test_file_belongs_to_one_scheduled_part() -> None:
    parts = list_scheduled_parts()
    paths = [Path(file) for file in list_tracked_files()]
    # Some examples and benchmarks have a user's test as their input.
    own_paths = [path for path in paths if not {"docs", "bench"}.intersection(path.parts[:2])]
    test_files = [path for path in own_paths if path.match("test_*.py")]
    assert test_files
    for path in test_files:
        assert sum(path.is_relative_to(part) for part in parts) == 1, path


@pytest.mark.parametrize(("name", "path"), [("apps", "apps/**"), ("wheels", "pyproject.toml")])
def test_change_to_a_part_runs_its_workflow(name: str, path: str) -> None:
    for event in ("push", "pull_request"):
        assert path in WORKFLOWS[name][TRIGGERS][event]["paths"]


@pytest.mark.parametrize("name", sorted(WORKFLOWS.keys() - {"nightly"}))
def test_workflow_cancels_superseded_runs(name: str) -> None:
    """The nightly search is exempt, because each night continues from the previous results."""
    assert WORKFLOWS[name]["concurrency"]["cancel-in-progress"]


@pytest.mark.parametrize("name", sorted(WORKFLOWS))
def test_jobs_that_run_tests_keep_the_results_of_a_failure(name: str) -> None:
    for job_name, job in WORKFLOWS[name]["jobs"].items():
        if any(map(TEST_COMMAND.search, list_commands(job))):
            last_step = job["steps"][-1]
            assert last_step.get("if") in ("failure()", "always()"), job_name
            assert re.search("keep-results|upload-artifact", last_step["uses"]), job_name


@pytest.mark.parametrize(
    "path",
    [*sorted((ROOT / ".github").rglob("*.yml")), ROOT / "docs/examples/weaklink.yml"],
    ids=lambda path: str(path.relative_to(ROOT)),
)
def test_images_are_pinned_actions_are_supported_and_artifacts_expire(path: Path) -> None:
    text = path.read_text()
    assert "-latest" not in text
    for action, version in re.findall(r"uses: [\w-]+/([\w-]+)\S*@v(\d+)", text):
        assert int(version) >= FIRST_VERSION_ON_NODE_24[action], action
    assert text.count("actions/upload-artifact") == text.count("retention-days")


def test_nightly_tests_may_not_skip_silently() -> None:
    actions = [step.get("uses") for step in WORKFLOWS["nightly"]["jobs"]["tests"]["steps"]]
    assert "./.github/actions/install" in actions
    assert "--allowed-skips" in (ROOT / ".github/actions/install/action.yml").read_text()
