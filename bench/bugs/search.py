"""Resumable searches for a seed that exposes a seeded bug.

A trial is one run of one plan with one seed. A search cycles through the variant's plans with new
seeds, and ends at the first unexpected violation (a hit) or after `max_trials` trials. Each trial
is appended to the variant's log file, so an interrupted search can resume.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path
from statistics import median

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.random_plans import generate_plan

# Bugs that the first search detects in fewer than QUICK_HIT_TRIALS trials are cheap enough to
# search for more often.
QUICK_HIT_TRIALS = 30
SEARCHES_IF_QUICK = 10
SEARCHES_IF_SLOW = 3


class BugTrial(Struct, frozen=True, omit_defaults=True):
    """The result of one run in a search.

    Attributes:
        search_index: The index of the search.
        number: The index of the trial within its search, from 0.
        plan: The plan's name.
        seed: The run's seed.
        cpu_s: The run's CPU time, in seconds.
        ok: The number of ok client operations.
        failed_check: The check that reported an unexpected violation, or "" if none did. An
            expected anomaly that did not occur does not count.
        message: That check's message.
        unknown: Whether any check returned an unknown verdict.
    """

    search_index: int
    number: int
    plan: str
    seed: int
    cpu_s: float
    ok: int = 0
    failed_check: str = ""
    message: str = ""
    unknown: bool = False


class TrialSummary(Struct, frozen=True):
    """Statistics over all trials of one variant.

    Attributes:
        searches: The number of finished searches.
        trials_to_hit: For each search with a hit, the number of trials including the hit.
        median: The median number of trials over all finished searches. None unless more than half
            of them had a hit.
        trials: The total number of trials.
        unknown: The number of trials with an unknown verdict.
        cpu_s: The total CPU time, in seconds.
        first_failure: The first trial with an unexpected violation, if any.
        failed_trials: The number of trials with an unexpected violation.
        failing_checkers: The sorted names of the checks that reported those violations.
    """

    searches: int
    trials_to_hit: tuple[int, ...]
    median: float | None
    trials: int
    unknown: int
    cpu_s: float
    first_failure: BugTrial | None
    failed_trials: int = 0
    failing_checkers: tuple[str, ...] = ()


class TrialLog:
    """An append-only file of one variant's trials.

    The first line holds a hash of the source code. A file with a different hash is out of date, and
    is renamed to NAME.old.
    """

    def __init__(self, path: Path, code_hash: str) -> None:
        """Load the trials in `path`, or create the file if it is missing or out of date."""
        self._path = path
        self.trials: list[BugTrial] = []
        if path.exists():
            self._load(code_hash)
        if not path.exists():
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(msgspec.json.encode({"code": code_hash}) + b"\n")

    def _load(self, code_hash: str) -> None:
        trials: dict[tuple[int, int], BugTrial] = {}  # Concurrent searches may log duplicates.
        header, *lines = self._path.read_bytes().split(b"\n")
        if header != msgspec.json.encode({"code": code_hash}):
            self._path.replace(self._path.with_suffix(".old"))
            return
        for line in lines:
            with suppress(msgspec.MsgspecError):  # An interrupt can tear the last line.
                trial = msgspec.json.decode(line, type=BugTrial)
                trials[trial.search_index, trial.number] = trial
        self.trials = list(trials.values())

    def add(self, trial: BugTrial) -> None:
        """Record a trial in memory and in the file."""
        self.trials.append(trial)
        with self._path.open("ab") as file:
            file.write(b"\n" + msgspec.json.encode(trial))


def search_for_bug(
    plans: Sequence[Plan],
    trial_log: TrialLog,
    max_trials: int,
    should_continue: Callable[[], bool] = lambda: True,
    *,
    fuzz_seed: int | None = None,
) -> TrialSummary:
    """Run or resume the searches for one bug, and summarize all its trials.

    The length of the first search determines the number of searches.

    Args:
        plans: The plans to run, with the bug already injected.
        trial_log: Holds the earlier trials, and receives the new ones.
        max_trials: The number of trials after which a search gives up.
        should_continue: Called before each trial. Returns False to stop early.
        fuzz_seed: If given, generate each trial's plan from `plans`, starting with this seed, and
            run only one search.
    """
    search_index = 0
    fuzz = fuzz_seed is not None
    while search_index < (1 if fuzz else _count_required_searches(trial_log.trials, max_trials)):
        completed = [
            t for t in trial_log.trials if t.search_index == search_index and t.number < max_trials
        ]
        if not _is_finished(completed, max_trials):
            if not should_continue():
                break
            trial_index = len(completed)
            plan, seed = select_plan_and_seed(plans, trial_index, search_index, fuzz_seed)
            trial_log.add(run_trial(plan, seed, search_index, trial_index))
        else:
            search_index += 1
    return summarize_trials(trial_log.trials, max_trials)


def select_plan_and_seed(
    plans: Sequence[Plan], trial_index: int, search_index: int, fuzz_seed: int | None
) -> tuple[Plan, int]:
    """Return a trial's plan and seed, by cycling through `plans` or by generating a plan."""
    if fuzz_seed is not None:
        return generate_plan(plans, fuzz_seed + trial_index), fuzz_seed + trial_index
    return plans[trial_index % len(plans)], search_index * 1_000_000 + trial_index // len(plans) + 1


def _is_finished(completed: Sequence[BugTrial], max_trials: int) -> bool:
    return len(completed) >= max_trials or any(trial.failed_check for trial in completed)


def _count_required_searches(trials: Iterable[BugTrial], max_trials: int) -> int:
    """Return the number of searches to run, based on how quickly the first found the bug."""
    first_search = [
        trial for trial in trials if trial.search_index == 0 and trial.number < max_trials
    ]
    if not _is_finished(first_search, max_trials):
        return 1
    if not any(trial.failed_check for trial in first_search):
        return 1
    return SEARCHES_IF_QUICK if len(first_search) < QUICK_HIT_TRIALS else SEARCHES_IF_SLOW


def summarize_trials(trials: Sequence[BugTrial], max_trials: int) -> TrialSummary:
    """Summarize a variant's trials, ignoring those beyond `max_trials` in each search."""
    trials = [trial for trial in trials if trial.number < max_trials]
    by_search: dict[int, list[BugTrial]] = {}
    for trial in trials:
        by_search.setdefault(trial.search_index, []).append(trial)

    finished = [
        search for _, search in sorted(by_search.items()) if _is_finished(search, max_trials)
    ]
    hits = tuple(len(search) for search in finished if any(trial.failed_check for trial in search))
    # A search that missed the bug counts as infinitely long.
    miss_count = len(finished) - len(hits)
    counts = list[float](hits) + [float("inf")] * miss_count
    median_trials = median(counts) if counts else None
    return TrialSummary(
        searches=len(finished),
        trials_to_hit=hits,
        median=None if median_trials in (None, float("inf")) else median_trials,
        trials=len(trials),
        unknown=sum(trial.unknown for trial in trials),
        cpu_s=round(sum(trial.cpu_s for trial in trials), 2),
        first_failure=next((trial for trial in trials if trial.failed_check), None),
        failed_trials=sum(bool(trial.failed_check) for trial in trials),
        failing_checkers=tuple(
            sorted({trial.failed_check for trial in trials if trial.failed_check})
        ),
    )


def run_trial(plan: Plan, seed: int, search_index: int, trial_index: int) -> BugTrial:
    """Run a plan once in the simulator, without saving any files."""
    start = time.process_time()
    trial = BugTrial(search_index, trial_index, plan.name, seed, 0.0)
    result = run_plan(
        replace(plan, seed=seed, driver=DriverMode.SIM), RunOptions(findings_only=True)
    )
    trial = _add_verdicts(trial, result)
    if trial.failed_check == "invariants" and plan.driver_options.get("invariants") is False:
        # With invariants disabled, this can only be a crash. Use the live driver's name for it.
        trial = replace(trial, failed_check="node-crashes")
    return replace(trial, cpu_s=round(time.process_time() - start, 3))


def run_seed(job: tuple[Plan, int]) -> BugTrial:
    """Run a plan with a seed, as a trial that belongs to no search."""
    return run_trial(*job, 0, 0)


def _add_verdicts(trial: BugTrial, result: RunResult) -> BugTrial:
    violations = [
        (name, check)
        for name, check in result.results.items()
        if check.verdict == Verdict.INVALID and check.expected != Verdict.INVALID
    ]
    name = ""
    cause = ""
    if violations:  # An invariant violation ends the run, so it takes precedence over other checks.
        name, check = next((v for v in violations if v[0] == "invariants"), violations[0])
        cause = check.message or f"{name} {check.verdict}, expected {check.expected}"
        raised_in = (str(finding.details.get("function", "")) for finding in check.findings)
        is_in_seeded_code = any(function.startswith("bench.bugs.") for function in raised_in)
        assert not is_in_seeded_code, (
            f"the seeded bug's own code crashed; this is not a detection: {cause}"
        )
    ok_ops = result.results["stats"].data.get("ok", 0) if "stats" in result.results else 0
    unknown = any(
        check.verdict not in (Verdict.VALID, Verdict.INVALID) for check in result.results.values()
    )
    return replace(trial, failed_check=name, message=cause, unknown=unknown, ok=ok_ops)


def inject_bug(plan: Plan, plan_field: str, bug: str, options: Mapping[str, object]) -> Plan:
    """Return a copy of `plan` with a seeded bug enabled and `options` set on its system.

    `plan_field` is the component that has the bug: "system" or "workload".
    """
    spec: ComponentSpec = getattr(plan, plan_field)
    system = plan.system
    if plan_field == "system":
        system = ComponentSpec(spec.name, {**spec.options, **options, "bug": bug})
        return replace(plan, system=system)
    workload = ComponentSpec(spec.name, {**spec.options, "bug": bug})
    return replace(
        plan, workload=workload, system=ComponentSpec(system.name, {**system.options, **options})
    )


def disable_invariants(plan: Plan) -> Plan:
    """Return a copy of `plan` without the invariants that inspect the nodes' state."""
    return replace(plan, driver_options={**plan.driver_options, "invariants": False})


def hash_sources(root: Path) -> str:
    """Hash all code and plans that can affect the result of a trial."""
    digest = blake2b(digest_size=8)
    for directory in (
        "harness",
        "systems",
        "workloads",
        "nemesis",
        "checker",
        "plans",
        "bench/bugs",
    ):
        for path in sorted((root / directory).rglob("*")):
            if path.suffix in (".py", ".yaml"):
                digest.update(str(path.relative_to(root)).encode())
                digest.update(path.read_bytes())
    return digest.hexdigest()
