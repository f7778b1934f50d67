"""Faults: did each fault really happen? A run whose faults never took hold proves nothing."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

from msgspec import Struct, field

from weaklink.harness.contracts.checker import UNKNOWN, VALID, Budget, Result
from weaklink.harness.contracts.nemesis import kind_of
from weaklink.harness.fault_interval import Event, events
from weaklink.harness.history import History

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


class _Package(Struct):
    """What is known of one package of faults."""

    kind: str
    fs: set[str] = set()
    whys: list[str] = []
    counts: Counter[str] = field(default_factory=Counter)
    asked: int = 0
    installed: int = 0
    ends: int = 0


class Faults:
    """The checker `faults`: valid where every package of faults took hold at least once and did
    something, else unknown: also where one is only ever healed, since the run was over before its
    first start. `expected` are kinds that must have been asked for. Where none `must` take hold, it
    is valid in any case, and has the figures."""

    name = "faults"

    def __init__(self, expected: Sequence[str] = (), *, must: bool = True) -> None:
        self._expected, self._must = tuple(expected), must

    def check(self, history: History, budget: Budget) -> Result:
        """Figures for each package: asked, installed, and what the drivers counted."""
        seen = _packages(history)
        kinds = {kind for kind, _ in seen}
        problems = [f"no {kind} was ever asked for" for kind in self._expected if kind not in kinds]
        problems += [what for name in sorted(seen) if (what := _problem(seen[name]))]
        data = {" ".join(filter(None, name)): _figures(seen[name]) for name in sorted(seen)}
        if problems and self._must:
            return Result(UNKNOWN, "; ".join(problems), data)
        return Result(VALID, None, data)


def _packages(history: History) -> dict[tuple[str, str], _Package]:
    """What the nemesis did, by kind and package. An op without a report names no package: it is
    counted with the first of its kind."""
    packages: dict[tuple[str, str], _Package] = {}
    for event in sorted(events(history), key=_is_silent):
        if kind := kind_of(event.f):
            name = kind.name, event.package
            if _is_silent(event):
                name = next((name for name in packages if name[0] == kind.name), (kind.name, ""))
            _add(packages.setdefault(name, _Package(kind.name)), event, event.f in kind.starts)
    return packages


def _is_silent(event: Event) -> bool:
    return event.done is None or not event.state


def _add(seen: _Package, event: Event, starts: bool) -> None:
    if starts:
        seen.fs.add(event.f)
        seen.asked += 1
    if _is_silent(event):
        if starts:
            seen.whys.append("it never came back" if event.done is None else "it says nothing")
        return
    if not starts:
        seen.ends += 1
    elif event.state == INSTALLED:
        seen.installed += 1
    elif event.why:
        seen.whys.append(event.why)
    seen.counts.update({name: int(n) for name, n in event.proof.items() if type(n) in (int, float)})


def _problem(seen: _Package) -> str | None:
    """Why a package's faults prove nothing, or None."""
    if not seen.asked:
        return f"no {seen.kind} was ever asked for"  # an end op alone: it heals what never began
    if not seen.installed:
        whys = ", ".join(dict.fromkeys(seen.whys)) or "no reason given"
        return f"{seen.kind} was asked for {_times(seen.asked)} and never took hold ({whys})"
    if seen.counts["to be wiped"] and not seen.counts["wiped"]:
        return f"{seen.kind} was to wipe disks, and wiped none"
    for what in (seen.kind, *sorted(seen.fs)):
        nothing, *needs = EVIDENCE.get(what, ("",))
        if needs and not any(seen.counts[name] for name in needs):
            if not seen.ends:
                return f"{what} was never healed, so nothing proves that it did anything"
            return f"{what} was installed {_times(seen.installed)} but {nothing}"
    return None


def _times(count: int) -> str:
    """A number of times.

    >>> _times(1), _times(3)
    ('once', '3 times')
    """
    return "once" if count == 1 else f"{count} times"


def _figures(seen: _Package) -> dict[str, Any]:
    return {
        "asked": seen.asked,
        "installed": seen.installed,
        **{name: seen.counts[name] for name in sorted(seen.counts)},
    }
