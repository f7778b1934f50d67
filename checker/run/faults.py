"""Faults: did each fault really happen? A run whose faults never took hold proves nothing."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from weaklink.harness.analysis.fault_intervals import Event, events
from weaklink.harness.contracts.checker import Budget, Result, Verdict
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.contracts.nemesis import kind_of
from weaklink.harness.history.history import History

INSTALLED = "installed"

# What a driver must have counted while a fault of this kind (of clocks and disks: with this start
# op) was in force; before that, the words for having counted none of it. The others are proved
# where they start: a node that was killed or stopped is known to have been.
# `unused`: links that a program does without, whatever happens to them; `synced`: files that had
# nothing to lose, since their program had synced them, as it should.
_BENT = "delayed, lost, doubled and reordered no message"
EVIDENCE: dict[str, tuple[str, ...]] = {
    "partition": ("dropped no message", "dropped", "unused"),
    "packet": (_BENT, "delayed", "lost", "duplicated", "reordered", "unused"),
    "restore": ("restored no node", "restored"),
    "bump-clock": ("moved no clock", "moved_ms"),
    "strobe-clock": ("moved no clock", "moved_ms"),
    "slow-disk": ("slowed no sync", "slowed"),
    "lose-unsynced": ("lost no record: all was synced at every kill", "lost", "synced"),
    "torn-write": ("tore no record: all was synced at every kill", "torn", "synced"),
    "fill-disk": ("refused no write", "refused"),
    "corrupt": ("damaged no record", "damaged"),
}


class Faults:
    """The checker `faults-applied`: valid where every package of faults took hold at least once and
    did something, else unknown: also where one is only ever healed, since the run was over before
    its first start. `expected` are kinds that must have been asked for. Where none `must` take
    hold, it is valid in any case, and has the figures."""

    name = "faults-applied"

    def __init__(self, expected: Sequence[str] = (), *, must: bool = True) -> None:
        self._expected, self._must = tuple(expected), must

    def check(self, history: History, budget: Budget) -> Result:
        """Figures for each package: asked, installed, and what the drivers counted."""
        packages = sorted(_packages(history).items())
        kinds = {kind for (kind, _), _ in packages}
        problems = [_not_scheduled(kind) for kind in self._expected if kind not in kinds]
        data = {}
        for (kind, package), seen in packages:
            data[f"{kind} {package}" if package else kind] = figures = _figures(seen)
            problems += filter(None, [_problem(kind, seen, Counter(figures))])
        if problems and self._must:
            cause = "; ".join(problem.message for problem in problems)
            return Result(Verdict.UNKNOWN, cause, data, findings=tuple(problems))
        return Result(Verdict.VALID, None, data)


def _packages(history: History) -> dict[tuple[str, str], list[Event]]:
    """What the nemesis did, by kind and package. An op without a report names no package: it is
    counted with the first of its kind."""
    packages: dict[tuple[str, str], list[Event]] = {}
    for event in sorted(events(history), key=_is_silent):
        if kind := kind_of(event.f):
            name = kind.name, event.package
            if _is_silent(event):
                name = next((name for name in packages if name[0] == kind.name), (kind.name, ""))
            packages.setdefault(name, []).append(event)
    return packages


def _is_silent(event: Event) -> bool:
    return event.done is None or not event.state


def _is_start(event: Event) -> bool:
    return (kind := kind_of(event.f)) is not None and event.f in kind.starts


def _figures(seen: Sequence[Event]) -> dict[str, int]:
    heard = [event for event in seen if not _is_silent(event)]
    counts: Counter[str] = Counter()
    for event in heard:
        counts.update({name: int(n) for name, n in event.proof.items() if type(n) in (int, float)})
    installed = sum(_is_start(event) and event.state == INSTALLED for event in heard)
    figures = {"asked": sum(map(_is_start, seen)), "installed": installed}
    return figures | dict(sorted(counts.items()))


def _not_scheduled(kind: str) -> Finding:
    return Code.FAULT_NOT_SCHEDULED.finding(f"no {kind} was ever asked for", fault=kind)


def _problem(kind: str, seen: Sequence[Event], counts: Counter[str]) -> Finding | None:
    """Why a package's faults prove nothing, or None."""
    starts = list(filter(_is_start, seen))
    if not starts:
        return _not_scheduled(kind)  # an end op alone: it heals what never began
    if not counts["installed"]:
        whys = ", ".join(filter(None, dict.fromkeys(map(_why, starts)))) or "no reason given"
        message = f"{kind} was asked for {_times(len(starts))} and never took hold ({whys})"
        return Code.FAULT_NOT_APPLIED.finding(message, fault=kind, requested=len(starts))
    if counts["to be wiped"] and not counts["wiped"]:
        message = f"{kind} was to wipe disks, and wiped none"
        return Code.FAULT_WITHOUT_EFFECT.finding(message, fault=kind)
    for what in (kind, *sorted({event.f for event in starts})):
        nothing, *needs = EVIDENCE.get(what, ("",))
        if needs and not any(counts[name] for name in needs):
            if all(_is_start(event) or _is_silent(event) for event in seen):
                message = f"{what} was never healed, so nothing proves that it did anything"
                return Code.FAULT_NOT_HEALED.finding(message, fault=what)
            applied = counts["installed"]
            message = f"{what} was installed {_times(applied)} but {nothing}"
            return Code.FAULT_WITHOUT_EFFECT.finding(message, fault=what, applied=applied)
    return None


def _why(start: Event) -> str:
    if start.done is None:
        return "it never came back"
    return start.why if start.state else "it says nothing"


def _times(count: int) -> str:
    """A number of times.

    >>> _times(1), _times(3)
    ('once', '3 times')
    """
    return "once" if count == 1 else f"{count} times"
