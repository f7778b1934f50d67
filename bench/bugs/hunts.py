"""A hunt: one variant under many seeds, until something accuses it; it can be stopped.

A trial is one run of one plan with one seed. A hunt of a variant goes through the variant's plans
by turns, each time with a seed of its own, and ends with the first trial that is not as expected,
or after `limit` trials. Trials are appended to a file (one a variant) as they are made,
so that a hunt that was stopped goes on where it was.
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

from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.fuzz import drawn
from weaklink.harness.plan.schema import Named, Plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.store.run_result import RunResult

QUICK, MANY, FEW = 30, 10, 3  # a first hit under QUICK trials asks for MANY hunts, else FEW


class Trial(Struct, frozen=True, omit_defaults=True):
    """One run. `accused_by` is the first checker that says invalid where the plan does not expect
    that, "" where there is none: an anomaly that was to be seen and was not accuses nobody.
    `unknown` whether some verdict was; `ok` counts the clients' ok operations."""

    hunt: int
    number: int  # of this hunt's trials, from 0
    plan: str
    seed: int
    cpu_s: float
    ok: int = 0
    accused_by: str = ""
    cause: str = ""
    unknown: bool = False


class Tally(Struct, frozen=True):
    """What the trials of a variant come to. `hits` holds the number of trials up to and with the
    first hit for each hunt that had one; `median` is over all hunts, None where fewer than half
    of them hit."""

    hunts: int
    hits: tuple[int, ...]
    median: float | None
    trials: int
    unknown: int
    cpu_s: float
    first: Trial | None  # the first trial that accused
    accused: int = 0  # trials that did
    accusers: tuple[str, ...] = ()  # by which checkers, in order of name


class Ledger:
    """The trials of one variant in a file. What another state of the code made does not count: the
    first line says which it was, and a file of another one is put aside as NAME.old."""

    def __init__(self, path: Path, state: str) -> None:
        self._path = path
        self.trials: list[Trial] = []
        if path.exists():
            self._load(state)
        if not path.exists():
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(msgspec.json.encode({"code": state}) + b"\n")

    def _load(self, state: str) -> None:
        trials: dict[tuple[int, int], Trial] = {}  # two hunts at once make some twice
        head, *lines = self._path.read_bytes().split(b"\n")
        if head != msgspec.json.encode({"code": state}):
            self._path.replace(self._path.with_suffix(".old"))
            return
        for line in lines:
            with suppress(msgspec.MsgspecError):  # the last one, torn when the hunt was stopped
                trial = msgspec.json.decode(line, type=Trial)
                trials[trial.hunt, trial.number] = trial
        self.trials = [*trials.values()]

    def add(self, trial: Trial) -> None:
        """Append a trial to the ledger."""
        self.trials.append(trial)
        with self._path.open("ab") as file:
            file.write(b"\n" + msgspec.json.encode(trial))


def hunt(
    plans: Sequence[Plan],
    ledger: Ledger,
    limit: int,
    go_on: Callable[[], bool] = lambda: True,
    *,
    explores: bool = False,
) -> Tally:
    """Run as many hunts as the first one asks for, until `go_on` says to stop. One that
    `explores` draws each plan from these, and is the only one."""
    which = 0
    while which < (1 if explores else _wanted(ledger.trials, limit)):
        done = [t for t in ledger.trials if t.hunt == which and t.number < limit]
        if not _is_over(done, limit):
            if not go_on():
                break
            number = len(done)
            plan, seed = nth(plans, number, which, explores=explores)
            ledger.add(trial_of(plan, seed, which, number))
        else:
            which += 1
    return tally(ledger.trials, limit)


def nth(plans: Sequence[Plan], number: int, which: int, *, explores: bool) -> tuple[Plan, int]:
    """The plan and seed of a hunt's trial: the plans by turns, or one that is drawn."""
    if explores:
        return drawn(plans, number), number
    return plans[number % len(plans)], which * 1_000_000 + number // len(plans) + 1


def _is_over(done: Sequence[Trial], limit: int) -> bool:
    return len(done) >= limit or any(trial.accused_by for trial in done)


def _wanted(trials: Iterable[Trial], limit: int) -> int:
    """How many hunts to run, judging by the first."""
    first = [trial for trial in trials if trial.hunt == 0 and trial.number < limit]
    if not _is_over(first, limit):
        return 1
    if not any(trial.accused_by for trial in first):
        return 1
    return MANY if len(first) < QUICK else FEW


def tally(trials: Sequence[Trial], limit: int) -> Tally:
    """Sum up the trials of a variant; those beyond the limit were made for a larger one."""
    trials = [trial for trial in trials if trial.number < limit]
    by_hunt: dict[int, list[Trial]] = {}
    for trial in trials:
        by_hunt.setdefault(trial.hunt, []).append(trial)
    over = {c: done for c, done in sorted(by_hunt.items()) if _is_over(done, limit)}
    hits = tuple(len(done) for done in over.values() if any(t.accused_by for t in done))
    counts = [len(d) if any(t.accused_by for t in d) else float("inf") for d in over.values()]
    middle = median(counts) if counts else None
    return Tally(
        hunts=len(over),
        hits=hits,
        median=None if middle in (None, float("inf")) else middle,
        trials=len(trials),
        unknown=sum(trial.unknown for trial in trials),
        cpu_s=round(sum(trial.cpu_s for trial in trials), 2),
        first=next((trial for trial in trials if trial.accused_by), None),
        accused=sum(bool(trial.accused_by) for trial in trials),
        accusers=tuple(sorted({trial.accused_by for trial in trials if trial.accused_by})),
    )


def trial_of(plan: Plan, seed: int, which: int, number: int) -> Trial:
    """Run a plan once in the simulator; nothing is drawn or kept."""
    begun = time.process_time()
    trial = Trial(which, number, plan.name, seed, 0.0)
    outcome = run_plan(replace(plan, seed=seed, driver=DriverMode.SIM))
    trial = _judged(trial, outcome)
    if trial.accused_by == "invariants" and plan.driver_options.get("invariants") is False:
        trial = replace(
            trial, accused_by="node-crashes"
        )  # one ended, and so it is called for processes
    return replace(trial, cpu_s=round(time.process_time() - begun, 3))


def _judged(trial: Trial, outcome: RunResult) -> Trial:
    wrong = [
        (name, judgement)
        for name, judgement in outcome.results.items()
        if judgement.verdict == Verdict.INVALID and judgement.expected != Verdict.INVALID
    ]
    name, cause = "", ""
    if wrong:  # a broken invariant ends the run: what others say of its end follows from that
        name, judgement = next((w for w in wrong if w[0] == "invariants"), wrong[0])
        cause = judgement.cause or f"{name} {judgement.verdict}, expected {judgement.expected}"
        raised_in = (str(finding.details.get("function", "")) for finding in judgement.findings)
        is_ours = any(function.startswith("weaklink.bugs.") for function in raised_in)
        assert not is_ours, f"a mistake in what is planted, and no catch: {cause}"
    ok = outcome.results["stats"].data.get("ok", 0) if "stats" in outcome.results else 0
    unknown = any(
        f.verdict not in (Verdict.VALID, Verdict.INVALID) for f in outcome.results.values()
    )
    return replace(trial, accused_by=name, cause=cause, unknown=unknown, ok=ok)


def with_bug(plan: Plan, field: str, bug: str, options: Mapping[str, object]) -> Plan:
    """The plan with a variant planted in its `system` or `workload` (`field`)."""
    named: Named = getattr(plan, field)
    system = plan.system
    if field == "system":
        system = Named(named.name, {**named.options, **options, "bug": bug})
        return replace(plan, system=system)
    planted = Named(named.name, {**named.options, "bug": bug})
    return replace(plan, workload=planted, system=Named(system.name, {**system.options, **options}))


def from_outside(plan: Plan) -> Plan:
    """The plan without the invariants that look into its nodes."""
    return replace(plan, driver_options={**plan.driver_options, "invariants": False})


def state_of(root: Path) -> str:
    """A hash of all code and plans that a trial's outcome depends on."""
    digest = blake2b(digest_size=8)
    for room in ("harness", "systems", "workloads", "nemesis", "checker", "plans", "bench/bugs"):
        for path in sorted((root / room).rglob("*")):
            if path.suffix in (".py", ".yaml"):
                digest.update(str(path.relative_to(root)).encode())
                digest.update(path.read_bytes())
    return digest.hexdigest()
