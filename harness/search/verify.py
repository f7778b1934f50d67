"""Decide whether the failure of a saved run is fixed in the current build.

docs/verify.md has the rules. The runs are a campaign with a results directory of its
own, so that testing an old commit neither changes the triage nor moves `latest`.

Here, a run is a trial. `verify_visits` is quicker for a test whose failed visits were repeated.

A run with another accepted failure counts neither as passed nor as failed. With a deterministic
driver, the shrunk and the original plan also run with their saved seeds. Unless the failure is
called fixed, runs of the unchanged programs are added to its measured rate.
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from enum import StrEnum
from functools import partial
from itertools import count
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, PlanError, UserError, WeaklinkError
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK
from weaklink.harness.base.file_names import VERIFY_DIRECTORY
from weaklink.harness.base.options import OptionCode
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.check.accepted_failures import format_signature
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.plan.yaml_source import UnexpandedEnviron
from weaklink.harness.report.text.failure_report import SHRINK_SUMMARY_FILE, ShrinkSummary
from weaklink.harness.results.failure_rate import (
    RATE_FILE,
    FailureRate,
    count_earlier_runs,
    count_later_runs,
    find_repeated_run,
    load_measured_rate,
    save_measured_rate,
)
from weaklink.harness.results.fix_tracker import track_across_builds
from weaklink.harness.results.outcomes import Expectations, failure_signatures
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.results.run_directory import (
    PLAN_FILE,
    RESULTS_FILE,
    SHRUNK_PLAN_FILE,
    load_build,
    require_readable_format,
    safe_read_json,
)
from weaklink.harness.results.run_origin import Purpose, make_key, trace_origin
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.saved_table import load_table
from weaklink.harness.results.signature import FailureSignature
from weaklink.harness.run.options import Retention
from weaklink.harness.search.accepted_file import AcceptanceScope
from weaklink.harness.search.campaign import Campaign, CampaignOptions
from weaklink.harness.search.campaign_result import CampaignResult
from weaklink.harness.search.case_source import (
    CaseSource,
    PlannedRun,
    PollingIterator,
    RunAssessment,
    RunBatch,
)
from weaklink.harness.search.events import Search, SearchEvent
from weaklink.harness.search.failures import find_run_scope
from weaklink.harness.search.target_failure import select_target_failure

# The search gives up once the runs without a verdict outnumber the passing ones by this many.
MAX_EXCESS_INCONCLUSIVE = 5
# How often the original plan must pass after its shrunk plan has. A shrunk plan does not require
# that the system serves, so a broken build may pass it. A simulated one is also cut to the very
# millisecond, so a slower build may pass it with every seed.
ORIGINAL_PASSES = {DriverMode.SIM: 30, DriverMode.LIVE: 1, DriverMode.VM: 1}
# Only the CPU limits a deterministic run, so the first runs must show how long all would take. The
# search ends after this time if they would need twice its limit, which a brief load cannot explain.
PROBING_TIME_S = 30
_SHELL_ERRORS = (126, 127)  # A command is not executable, or was not found.
# Another commit would have these errors too, such as a version that cannot be installed.
_MACHINE_ERRORS = (
    ErrorCode.INSTALL_FAILED,
    ErrorCode.NAMESPACES_UNAVAILABLE,
    ErrorCode.NETWORK_FAULTS_UNAVAILABLE,
    ErrorCode.DISK_FAULTS_UNAVAILABLE,
    ErrorCode.SSH_CONFIG_UNSUPPORTED,
    ErrorCode.SSH_HOST_KEY_REJECTED,
    ErrorCode.SSH_LOGIN_FAILED,
    ErrorCode.SUDO_FAILED,
)


class FixVerdict(StrEnum):
    """Whether a failure is fixed, or why that is not known."""

    FIXED = "fixed"
    STILL_FAILING = "still-failing"
    OTHER_FAILURE = "other-failure"
    MACHINE_ERROR = "machine-error"
    NO_VERDICTS = "no-verdicts"
    TOO_FEW_RUNS = "too-few-runs"
    INTERRUPTED = "interrupted"
    TOO_LONG = "too-long"  # It could not finish within its time, so it did not try.
    NOT_MEASURED = "not-measured"  # The visit of a finding has never shown it again.


class UnusableBuildError(WeaklinkError):
    """The current build cannot be tested, for example because its code cannot be imported."""


class SavedFailure(Struct, frozen=True):
    """A failure that is to be verified.

    Attributes:
        run_dir: The run that first showed it, and not that of its shrunk plan.
        signature: What identifies it.
        expect: The expected verdicts under which it is a failure.
        plan_file: The plan to repeat with new seeds.
        rate: How often that plan showed it.
        build: The build that failed.
        scope: The plan file whose accepted failures apply, if any.
        duration_s: How long the run took, with the other runs of its test.
    """

    run_dir: Path
    signature: FailureSignature
    expect: Expectations
    plan_file: Path
    rate: FailureRate
    build: ProgramBuild
    scope: AcceptanceScope | None
    duration_s: float

    @property
    def has_measured_shrunk_plan(self) -> bool:
        """Whether `plan_file` is a shrunk plan that has failed more than once."""
        return self.plan_file.name == SHRUNK_PLAN_FILE and self.rate.failed > 1


class VerifyProgress(SearchEvent, frozen=True):
    """The evidence for a fix so far.

    Attributes:
        passed: The number of passing runs with new seeds.
        needed: The number that shows a fix.
        chance: The probability of that many passes if the bug remains; see `track_across_builds`.
        original_passed: Like `passed`, for the original plan if the other runs are of a shrunk one.
        original_needed: Like `needed`.
        time_left_s: About how long the missing runs take, or None if that is not known yet.
    """

    passed: int
    needed: int
    chance: float
    original_passed: int
    original_needed: int
    time_left_s: float | None


class VerifyResult(Struct, frozen=True):
    """The result of `verify_search`.

    Attributes:
        verdict: Whether the failure is fixed.
        progress: The evidence for a fix.
        run_count: The number of all runs.
        build: What they tested.
        deciding_run: The plan and the result of the run that failed, or that had no verdict.
    """

    verdict: FixVerdict
    progress: VerifyProgress
    run_count: int
    build: ProgramBuild
    deciding_run: tuple[Plan, RunResult] | None = None


def require_system_options(overrides: PlanOverrides) -> None:
    """Raise UserError if the overrides change more of a plan than its system."""
    for option in overrides.set_options:
        if not option.startswith("system."):
            raise UserError(
                f"--set {option}: only options of the system can change, as in "
                "system.version=3.5.9. Another plan would not show that the failure is fixed"
            )


def load_saved_failure(run_dir: Path, overrides: PlanOverrides) -> SavedFailure:
    """Read what is known about the failure of a run. This executes nothing that its plan names.

    Raises:
        UserError: If the run cannot be read or has no violation, or an override is invalid.
    """
    run_dir = _find_original_run(run_dir)
    require_readable_format(run_dir)
    plan = read_plan(run_dir / PLAN_FILE, overrides.to_list(), environ=UnexpandedEnviron())
    signature, expect = select_target_failure(run_dir, plan.expect)
    plan_file, rate = _load_rate(run_dir, signature)
    saved_plan = read_plan(plan_file, environ=UnexpandedEnviron())
    rate += count_later_runs(run_dir, make_key(saved_plan), format_signature(saved_plan, signature))
    return SavedFailure(
        run_dir,
        signature,
        expect,
        plan_file,
        rate,
        build=load_build(run_dir),
        scope=find_run_scope(run_dir),
        duration_s=_load_duration_s(run_dir),
    )


class _SavedDuration(Struct, frozen=True):
    duration_s: float = 0


def _load_duration_s(run_dir: Path) -> float:
    own = safe_read_json(run_dir / RESULTS_FILE, _SavedDuration)
    return load_table(run_dir).duration_s or own.duration_s


def _load_rate(run_dir: Path, signature: FailureSignature) -> tuple[Path, FailureRate]:
    measured = load_measured_rate(run_dir, str(signature))
    return measured or (run_dir / PLAN_FILE, count_earlier_runs(run_dir))


def _find_original_run(run_dir: Path) -> Path:
    """Return the run that was shrunk to `run_dir`, or whose plan it repeated, or else `run_dir`."""
    with suppress(UserError):
        summary = safe_read_json(run_dir / SHRINK_SUMMARY_FILE, ShrinkSummary)
        original_dir = run_dir.parent / summary.original_run
        if summary.shrunk_run == run_dir.name and (original_dir / PLAN_FILE).is_file():
            return original_dir
    with suppress(UserError):
        if not (run_dir / RATE_FILE).exists():  # Otherwise it has been shrunk itself.
            return find_repeated_run(run_dir) or run_dir
    return run_dir


def run_build_command(command: str) -> int:
    """Run the user's own command, with their environment and terminal, and return its status.

    Raises:
        UserError: If the shell cannot find or execute it, which would be so for every commit.
    """
    status = subprocess.call(command, shell=True)
    if status in _SHELL_ERRORS:
        raise UserError(f"--build: the shell could not run the command (exit code {status})")
    return status


def verify_search(failure: SavedFailure, options: CampaignOptions) -> Search[VerifyResult]:
    """Create a search that repeats a failure's plans until it knows whether they still fail.

    Raises:
        UnusableBuildError: If the plans cannot be built from the current code.
        UserError: If they could be without the overrides, or a variable is not set.
    """
    options = isolate_results(options)
    return Campaign(_VerifySource(failure, options), options).run()


def isolate_results(options: CampaignOptions) -> CampaignOptions:
    """Return the options of a campaign that neither reads nor changes the user's results."""
    overrides = replace(
        options.overrides,
        seed=options.choose_first_seed(),  # With a seed, the campaign retries no other failures.
        results_dir=options.overrides.results_dir / VERIFY_DIRECTORY,
    )
    return replace(options, overrides=overrides)


def _load_plans(failure: SavedFailure, overrides: PlanOverrides) -> list[Plan]:
    """Return the saved plans of a failure, with their own seeds. The original one is the last."""
    changes = replace(overrides, seed=None, test_count=1).to_list()
    paths = [failure.run_dir / name for name in (SHRUNK_PLAN_FILE, PLAN_FILE)]
    with translate_build_errors(paths[-1], overrides):
        plans = [
            load_built_plan(path, changes, warns=False).plan for path in paths if path.exists()
        ]
    return [replace(plan, expect=failure.expect) for plan in plans]


@contextmanager
def translate_build_errors(plan_file: Path, overrides: PlanOverrides) -> Iterator[None]:
    """Raise UnusableBuildError in place of a UserError for which the current code is to blame."""
    try:
        yield
    except UserError as error:
        if _is_caused_by_build(error, plan_file, overrides):
            raise UnusableBuildError(str(error)) from error
        raise


def _is_caused_by_build(error: UserError, plan_file: Path, overrides: PlanOverrides) -> bool:
    """Return whether a plan's error is not due to the command line or the environment."""
    issues = error.issues if isinstance(error, PlanError) else ()
    if any(issue.code == OptionCode.UNSET_VARIABLE for issue in issues):
        return False
    if not (overrides.set_options or overrides.accept_gaps):
        return True
    try:
        load_built_plan(plan_file, ["test_count=1"], warns=False)
    except UserError:
        return True
    return False


def is_machine_error(error: ErrorInfo) -> bool:
    """Return whether a run's error would occur with any build."""
    if error.code == ErrorCode.DEPENDENCY_MISSING:
        return "program" not in error.fields  # A commit that does not build may lack its program.
    if error.code == ErrorCode.BUILD_FAILED:
        return "log_tail" not in error.fields  # That is the log of a container image's build.
    return error.code in _MACHINE_ERRORS


class _PlanTrial(Struct):
    """The runs of one plan with new seeds, of which `needed` must pass."""

    plan: Plan
    needed: int
    passed: int = 0
    failed: int = 0
    inconclusive: int = 0
    in_progress: int = 0


class _VerifySource(CaseSource[VerifyResult]):
    name = "verify"
    retention = Retention.FAILURES_AND_UNKNOWNS

    def __init__(self, failure: SavedFailure, options: CampaignOptions) -> None:
        overrides = options.overrides
        self.plans = _load_plans(failure, overrides)
        self.overrides = overrides
        self._jobs = max(1, options.executor.parallelism(self.plans))
        self._max_time_s = options.max_time / SECOND
        self._started_s = time.monotonic()
        self._run_count = 0
        self._failure = failure
        saved_seeds = {plan.seed for plan in self.plans}
        self._seeds = (seed for seed in count(overrides.seed or 0) if seed not in saved_seeds)
        self._tracker = track_across_builds(failure.rate.failed, failure.rate.runs)

        original = self.plans[-1]
        is_shrunk = failure.plan_file.name == SHRUNK_PLAN_FILE
        needed = self._tracker.estimate_passes_needed() or 0
        self._measured = _PlanTrial(self.plans[0] if is_shrunk else original, needed)
        self._original = _PlanTrial(original, ORIGINAL_PASSES[original.driver] if is_shrunk else 0)
        self._trial: _PlanTrial | None = None  # To which the runs in progress belong.
        self._verdict: FixVerdict | None = None
        self._deciding_run: tuple[Plan, RunResult] | None = None

    @property
    def is_stopped(self) -> bool:
        return self._verdict is not None

    def generate_batches(self) -> Iterator[RunBatch | SearchEvent]:
        if self._is_too_long():
            self._verdict = FixVerdict.TOO_LONG
            return
        yield self._report_progress()
        # The saved seeds may still fail. Passing shows nothing: any edit changes their runs.
        if self._original.plan.driver.is_deterministic:
            yield map(self._plan_run, self.plans)
        for trial in (self._measured, self._original):
            if self.is_stopped:
                return
            self._trial = trial
            yield PollingIterator(partial(self._plan_next_run, trial))

    def _plan_next_run(self, trial: _PlanTrial) -> PlannedRun | None:
        """Return a run with a new seed, unless those in progress may suffice.

        Passing runs may finish sooner than failing ones, so each run that starts must be awaited.
        """
        if trial.passed + trial.in_progress >= trial.needed:
            return None
        trial.in_progress += 1
        return self._plan_run(replace(trial.plan, seed=next(self._seeds)))

    def _plan_run(self, plan: Plan) -> PlannedRun:
        return PlannedRun(
            plan,
            is_minimal=True,
            is_cancelable=True,
            scope=self._failure.scope,
            replays_failure=False,
            origin=trace_origin(plan, self.overrides, Purpose.VERIFY),
        )

    def assess(self, plan: Plan, result: RunResult) -> RunAssessment:
        self._run_count += 1
        if not self.is_stopped:
            if self._trial:
                self._count_run(self._trial, result)
            self._verdict = self._judge_run(result)
            if self._verdict:
                self._deciding_run = (plan, result)
            elif self._original.plan.driver.is_deterministic and self._is_too_long():
                self._verdict = FixVerdict.TOO_LONG
        return RunAssessment(result, [self._report_progress()])

    def _count_run(self, trial: _PlanTrial, result: RunResult) -> None:
        trial.in_progress -= 1
        if result.exit_code == EXIT_OK:
            trial.passed += 1
        elif self._shows_failure(result):
            trial.failed += 1
        else:
            trial.inconclusive += 1

    def _shows_failure(self, result: RunResult) -> bool:
        signature = self._failure.signature
        # Look at one check alone, because the failure may be accepted, or outranked by another.
        checks = {name: check for name, check in result.results.items() if name == signature.check}
        return signature in failure_signatures(checks)

    def _judge_run(self, result: RunResult) -> FixVerdict | None:
        """Return the verdict with which a run ends the search, if it does."""
        if self._shows_failure(result):
            return FixVerdict.STILL_FAILING
        if result.exit_code == EXIT_FAILED and not result.accepted_reason:
            return FixVerdict.OTHER_FAILURE
        if result.error and is_machine_error(result.error):
            return FixVerdict.MACHINE_ERROR
        trial = self._trial
        if trial and trial.inconclusive >= trial.passed + MAX_EXCESS_INCONCLUSIVE:
            return FixVerdict.NO_VERDICTS
        return None

    def _estimate_time_left_s(self) -> float | None:
        """Return the time of the missing runs. At first, that is known only for a live plan."""
        measured = self._measured
        original = self._original
        if measured.passed >= self._jobs:
            run_s = (time.monotonic() - self._started_s) / self._run_count
        elif measured.plan.driver.is_deterministic:
            return None
        elif measured.plan is original.plan:
            run_s = self._failure.duration_s / self._jobs
        else:
            run_s = measured.plan.time_limit / SECOND / self._jobs
        original_s = run_s if original.plan.driver.is_deterministic else self._failure.duration_s
        measured_left_s = (measured.needed - measured.passed) * run_s
        return measured_left_s + (original.needed - original.passed) * original_s

    def _is_too_long(self) -> bool:
        time_left_s = self._estimate_time_left_s() or 0
        if not self._original.plan.driver.is_deterministic:
            return time_left_s > self._max_time_s
        has_probed = time.monotonic() - self._started_s > PROBING_TIME_S
        return has_probed and time_left_s > 2 * self._max_time_s

    def _report_progress(self) -> VerifyProgress:
        return VerifyProgress(
            passed=self._measured.passed,
            needed=self._measured.needed,
            chance=self._tracker.compute_chance(self._measured.passed),
            original_passed=self._original.passed,
            original_needed=self._original.needed,
            time_left_s=self._estimate_time_left_s(),
        )

    def finish(self, campaign: CampaignResult) -> VerifyResult:
        has_passed = all(trial.passed >= trial.needed for trial in (self._measured, self._original))
        build = campaign.runs[-1].build if campaign.runs else ProgramBuild()
        is_unchanged = build.has_same_programs(self._failure.build)
        # A fix may be in a file that the digest does not cover.
        if is_unchanged and not (has_passed or self.overrides.set_options):
            self._add_to_rate()
        return VerifyResult(
            verdict=self._verdict or (FixVerdict.FIXED if has_passed else FixVerdict.TOO_FEW_RUNS),
            progress=self._report_progress(),
            run_count=len(campaign.runs),
            build=build,
            deciding_run=self._deciding_run,
        )

    def _add_to_rate(self) -> None:
        """Record the runs with new seeds. Canceled ones count, because failing runs end sooner."""
        trial = self._measured
        if not (trial.passed or trial.failed):
            return
        failure = self._failure
        runs = trial.passed + trial.failed + trial.inconclusive + trial.in_progress
        with suppress(OSError, UserError):  # The verdict does not depend on it.
            plan_file, rate = _load_rate(failure.run_dir, failure.signature)
            rate += FailureRate(trial.failed, runs)
            save_measured_rate(plan_file, str(failure.signature), rate)
