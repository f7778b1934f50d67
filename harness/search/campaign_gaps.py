"""Find what `chaos` or `fuzz` as a whole should have checked, but did not."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Sequence

from msgspec.structs import replace

from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.gaps import Gap, GapCode, mark_accepted
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_UNKNOWN
from weaklink.harness.base.package_codes import PACKAGE_CODES
from weaklink.harness.base.text import join_truncated, pluralize
from weaklink.harness.build.plan_loader import may_declare_guarantees
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.history.op import INFO, OK
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.system import is_import_path
from weaklink.harness.plan.fuzz_options import FuzzOptions
from weaklink.harness.plan.matrix_labels import format_cell
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.search.fuzz_support import get_fuzz_support
from weaklink.harness.search.guarantee_plans import is_always_tolerated
from weaklink.nemesis.catalog import KILL, LOSE_UNSYNCED, get_fault_type

MIN_ATTEMPTS = 10  # With fewer attempts, all may fail by chance.
# Random faults can leave a correct system with too little evidence, or too hard a history.
_EXPECTED_OF_RANDOM_PLANS = frozenset(
    {
        FindingCode.TIME_LIMIT,
        FindingCode.MEMORY_LIMIT,
        FindingCode.SEARCH_LIMIT,
        FindingCode.AMBIGUOUS_HISTORY,
        FindingCode.INCOMPLETE_HISTORY,
        FindingCode.MISSING_FIELD,
        FindingCode.TOO_FEW_OPERATIONS,
        FindingCode.NO_SUCCESSFUL_OPERATIONS,
        FindingCode.OPERATION_NEVER_INVOKED,
        FindingCode.NOTHING_CHECKED,
        FindingCode.NO_FINAL_READ,
        FindingCode.RECOVERY_NOT_OBSERVED,
        FindingCode.REPLICA_BEHIND,
        FindingCode.REPLICA_STATE_MISSING,
        GapCode.CHECK_SKIPPED,
        GapCode.RECOVERY_NOT_CHECKED,
    }
)


def find_plans_not_run(plans: Sequence[Plan], indexes: Collection[int]) -> Iterator[Gap]:
    """Yield a gap for the plans at `indexes`, which is accepted only if they all accept it."""
    if missed := [plans[index] for index in sorted(indexes)]:
        names = join_truncated(
            [
                f"{plan.name} ({format_cell(plan.cell_labels)})" if plan.cell else plan.name
                for plan in missed
            ]
        )
        alternative = "name fewer plans"
        if may_declare_guarantees(str(missed[0].path)):
            alternative = "select a guarantee with --set workload=NAME"
        yield Gap(
            GapCode.PLANS_NOT_RUN,
            f"{pluralize(len(missed), 'plan')} of {len(plans):,} never ran: {names}",
            f"Increase --max-time or --jobs, or {alternative}.",
            is_accepted=all(GapCode.PLANS_NOT_RUN in plan.accept_gaps for plan in missed),
        )


def find_skipped_episodes(plan: Plan, accepted: RunResult) -> Sequence[Gap]:
    """Return a gap if a test whose failures are all accepted could not run every episode."""
    if not (unfinished := accepted.episode_table.unfinished):
        return ()
    gap = Gap(
        GapCode.RUN_NOT_FINISHED,
        f"an accepted failure ended {plan.name} before these episodes: "
        f"{join_truncated(unfinished)}",
        "Fix that failure, or remove its episode or the plan's `stop_on`.",
    )
    return mark_accepted([gap], plan.accept_gaps)


def find_untested_crashes(plans: Sequence[Plan]) -> list[Gap]:
    """Return a gap if the options of a built-in database rule out kills or power failures.

    Such a search would pass because the configuration is unsafe, so the plan must choose.
    """
    gaps: list[Gap] = []
    for plan in plans:
        gap = _find_untested_crash(plan)
        if gap and gap not in gaps:
            gaps.append(gap)
    return gaps


def _find_untested_crash(plan: Plan) -> Gap | None:
    name = plan.system.name
    if is_import_path(name) or not may_declare_guarantees(name):
        return None
    system = ResolvedPlan(replace(plan, fuzz=FuzzOptions())).system
    reasons = system.capabilities.excluded_faults
    crash = KILL.name if KILL.name in reasons else LOSE_UNSYNCED.name
    chosen = {fault.name for fault in plan.nemesis}
    chosen.update(entry.fault for entry in plan.fuzz.list_tolerated())
    chosen.update(plan.fuzz.excluded_faults)
    if crash not in reasons or crash in chosen or not is_always_tolerated(name, crash):
        return None
    return Gap(
        GapCode.FAULTS_NOT_TESTED,
        f"no `{crash}` faults were generated for {name}. {reasons[crash].removesuffix('.')}",
        f"List `{crash}` in `fuzz.tolerated_faults` to test it, or in `fuzz.excluded_faults`.",
        is_accepted=GapCode.FAULTS_NOT_TESTED in plan.accept_gaps,
    )


def _is_expected_of_random_plans(code: str) -> bool:
    if code in _EXPECTED_OF_RANDOM_PLANS:
        return True
    return any(code in package.expected_of_random_plans for package in PACKAGE_CODES.values())


class BasePlanVerdicts:
    """Decides whether the unknown runs that `fuzz` generated from `base` are a gap."""

    def __init__(self, base: Plan) -> None:
        self._base = base
        self._has_verdict = False
        self._unknown: RunResult | None = None
        self._suspicious: RunResult | None = None

    def add(self, run: RunResult) -> None:
        """Note the result of a generated run."""
        if run.exit_code != EXIT_UNKNOWN:
            self._has_verdict = True
            return
        self._unknown = self._unknown or run
        checks = [check for check in run.results.values() if not check.accepted_reason]
        codes = {finding.code for check in checks for finding in check.findings}
        # With an error, the program has rejected a setting or a size that was declared safe.
        if run.error or not all(map(_is_expected_of_random_plans, codes)):
            self._suspicious = self._suspicious or run

    def find_gaps(self) -> Sequence[Gap]:
        """Return a gap if no run had a verdict, or if one may have shown a bug."""
        if run := self._suspicious:
            message = f"a run of {self._base.name} was unknown, and may have shown a bug"
        elif (run := self._unknown) and not self._has_verdict:
            message = f"every run of {self._base.name} was unknown"
        else:
            return ()
        remedy = f"Resolve the unknown verdict of this run:\n{run.reproduce}"
        gap = Gap(GapCode.RUNS_WITHOUT_VERDICT, message, remedy)
        return mark_accepted([gap], self._base.accept_gaps)


class CampaignEvidence:
    """Finds the operations and faults that no run of a `fuzz` campaign tested.

    Generated plans have no `thresholds`, because their faults may block all progress. The campaign
    as a whole must still have seen each operation work, and have applied a fault. All plans of a
    simulated bundled system count together, since they run the same code.
    """

    def __init__(self) -> None:
        # By the name of the system or base plan, and the operation.
        self._outcomes: dict[tuple[str, str], tuple[Plan, Counter[str]]] = {}
        self._needs_faults: dict[str, Plan] = {}
        # By the name of the system or base plan, and the kind of fault.
        self._required_kinds: dict[tuple[str, str], Plan] = {}
        self._attempted = Counter[tuple[str, str]]()
        self._applied = Counter[tuple[str, str]]()

    def add(self, base: Plan, run: RunResult) -> None:
        """Count the faults and outcomes of a run that was generated from `base`."""
        is_bundled = run.driver is DriverKind.SIM and not is_import_path(base.system.name)
        subject = base.system.name if is_bundled else base.name
        if "faults-applied" in run.results:
            self._count_faults(subject, base, run)
        if base.thresholds.min_ok_ops == 0 or "stats" not in run.results:
            return
        stats = run.results["stats"].data
        for operation, counts in (stats.get("by_f", {}) | stats.get("transactions", {})).items():
            _, totals = self._outcomes.setdefault((subject, operation), (base, Counter()))
            totals.update(counts)
            # A workload that crashes its client did not try to complete the operation.
            totals[INFO] -= stats.get("client_crashes", {}).get(operation, 0)

    def _count_faults(self, subject: str, base: Plan, run: RunResult) -> None:
        has_load = any(
            operation.attempted_during_faults for operation in run.evidence.operations.values()
        )
        for package, counts in run.results["faults-applied"].data.items():
            kind = package.partition(" ")[0]
            # A run that ended before the fault was due is an attempt too.
            self._attempted[subject, kind] += max(1, counts["scheduled"])
            if has_load:
                self._applied[subject, kind] += counts["installed"]
        if base.thresholds.all_faults_applied:
            for fault in base.nemesis:
                self._required_kinds.setdefault((subject, get_fault_type(fault.name).kind), base)
        if run.exit_code != EXIT_FAILED:  # A failure may end a run before its first fault.
            self._needs_faults.setdefault(subject, base)

    def find_gaps(self) -> Iterator[Gap]:
        """Yield gaps for faults that were never applied, and operations that never succeeded."""
        faulted = {subject for (subject, _), count in self._applied.items() if count}
        for subject, base in self._needs_faults.items():
            if subject not in faulted:
                yield from _make_gap(
                    base,
                    GapCode.FAULTS_NOT_TESTED,
                    f"no run of {subject} applied a fault under load",
                )

        for (subject, kind), base in self._required_kinds.items():
            attempts = self._attempted[subject, kind]
            if subject in faulted and attempts >= MIN_ATTEMPTS and not self._applied[subject, kind]:
                message = (
                    f"none of {attempts:,} `{kind}` faults of {subject} was applied under load"
                )
                yield from _make_gap(base, GapCode.FAULTS_NOT_TESTED, message)

        for (subject, operation), (base, counts) in self._outcomes.items():
            if (
                not counts[OK]
                and counts.total() >= MIN_ATTEMPTS
                and not get_fuzz_support(base.kind).is_optional(base, operation)
            ):
                message = (
                    f"none of {counts.total():,} `{operation}` operations of {subject} succeeded"
                )
                yield from _make_gap(base, GapCode.OPERATION_NOT_TESTED, message)


def _make_gap(base: Plan, code: GapCode, message: str) -> Sequence[Gap]:
    remedy = f"Check that {base.name} passes with `weaklink run`, and increase --max-time"
    if may_declare_guarantees(str(base.path)):
        remedy = "Increase --max-time"
    if base.driver.is_simulated and is_import_path(base.system.name):
        remedy += " or `driver_options.max_events`"
    return mark_accepted([Gap(code, message, f"{remedy}.")], base.accept_gaps)
