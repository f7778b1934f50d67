"""What a run tests, and why it was started. Its result and results.json have both."""

from __future__ import annotations

import shlex
from enum import StrEnum
from pathlib import Path

from msgspec import Struct

from weaklink.harness.base.safe_paths import relative_to_cwd
from weaklink.harness.plan.dump import digest_plan
from weaklink.harness.plan.lookup import locate_in_project
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.file_ownership import RUN_DIRECTORY_NAME
from weaklink.harness.results.repro_command import list_test_options


class RunKey(Struct, frozen=True):
    """The plan of a run, or the one from which it was generated.

    Attributes:
        plan: Its path in the project, or its name if it has no file.
        content: Its `digest_plan`, after the options and the cell have been applied. It is "" for
            a run of an earlier release, which is therefore unlike any of today's.
        driver: The value of its `driver`.
    """

    plan: str
    content: str
    driver: str


class Purpose(StrEnum):
    """Why a run was started.

    Attributes:
        SAMPLE: To run the plan with some seed.
        GENERATED: To run a variation that a search has derived from the plan.
        STANDARD: As the standard test with which a live `fuzz` begins.
        CRASH: As one of the runs of a live `fuzz` that only crash a small cluster.
        RERUN: To run a plan that was saved or shrunk in the directory of an earlier run.
        RETRY: To see, before a search, whether such a plan still fails.
        REPLAY: To repeat one run with its seed.
        VERIFY: To decide whether the failure of a saved run is fixed.
    """

    SAMPLE = "sample"
    GENERATED = "generated"
    STANDARD = "standard"
    CRASH = "crash"
    RERUN = "rerun"
    RETRY = "retry"
    REPLAY = "replay"
    VERIFY = "verify"

    @property
    def is_sample(self) -> bool:
        """Whether such runs show how often a plan fails. The others repeat a known failure."""
        return self in (Purpose.SAMPLE, Purpose.GENERATED, Purpose.STANDARD, Purpose.CRASH)


class RunOrigin(Struct, frozen=True, omit_defaults=True):
    """Where a run came from. Runs with the same key and purpose test the same thing.

    Attributes:
        key: Its plan.
        purpose: Why it was started.
        options: The options that changed the plan, such as "--set rate=50".
        parent: The directory of the run whose plan it has, within the results directory, or "".
    """

    key: RunKey
    purpose: Purpose
    options: str = ""
    parent: str = ""


def trace_origin(plan: Plan, overrides: PlanOverrides, purpose: Purpose | None = None) -> RunOrigin:
    """Return the origin of the runs of a plan that was loaded with `overrides`.

    By default, they are samples, or reruns if the plan is in the directory of a run.
    """
    parent = ""
    if plan.path and RUN_DIRECTORY_NAME.fullmatch(plan.path.resolve().parent.name):
        parent = name_run(plan.path.parent)
    return RunOrigin(
        make_key(plan),
        purpose or (Purpose.RERUN if parent else Purpose.SAMPLE),
        shlex.join(list_test_options(plan, overrides)),
        parent,
    )


def make_key(plan: Plan) -> RunKey:
    """Return the key of a plan as it is."""
    path = relative_to_cwd(locate_in_project(plan.path)) if plan.path else plan.name
    return RunKey(str(path), digest_plan(plan), str(plan.driver))


def name_run(run_dir: Path) -> str:
    """Return the path of a run's directory within its results directory."""
    return "/".join(run_dir.resolve().parts[-2:])
