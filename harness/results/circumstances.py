"""Decide whether the runs with an accepted signature still look like what the user accepted.

A signature names a symptom, which another bug may share. An acceptance therefore covers only the
episodes that showed the failure. It also counts the failure's circumstances, and each later
campaign compares its own counts with those. Even an unchanged bug occurs in new circumstances now
and then, so a difference counts only if chance does not explain it.
docs/acceptances.md#what-an-acceptance-covers has the rules.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Annotated, NamedTuple

from msgspec import Meta, Struct, field
from msgspec.structs import replace

from weaklink.harness.base.options import OptionError, Options
from weaklink.harness.base.text import join_truncated, pluralize
from weaklink.harness.plan.migration import EVERY_EPISODE
from weaklink.harness.results.fix_tracker import compute_chance_of_absence

# The chance that an unchanged bug misses all its accepted circumstances. It causes a false alarm
# only if the bug also occurs in others in the same campaign, which is much rarer.
MAX_CHANCE_OF_REPLACEMENT = 0.05
# The chance that any of an unchanged bug's frequencies is reported as changed.
MAX_CHANCE_OF_OTHER_FREQUENCY = 0.01
# The same for a rise of its overall rate, which is what a second bug causes. Few runs cannot show
# more, so with the limit above, an acceptance from a few runs would cover almost any rate.
MAX_CHANCE_OF_RISE = 0.05
# Thousands of runs would detect the small shifts that any change to a program causes.
MIN_FREQUENCY_RATIO = 2

NO_EPISODE = ""  # Stands for timed faults, and for the episodes that `fuzz` draws at random.

_KINDS = ("nodes", "faults", "proofs")  # The attributes of `Occurrences` with circumstances.

_Count = Annotated[int, Meta(ge=0, le=10**9)]


class Circumstances(Struct, frozen=True, omit_defaults=True):
    """When, where and how a run showed a failure. Each is "" if it is unknown.

    Attributes:
        faults: A phrase such as "during partition" or "after kill", if there is no `episode`.
        node: A phrase such as "at a follower", about the node that answered or failed.
        proof: A phrase such as "against another read", about what the wrong result contradicts.
        episode: The plan's episode that showed it, or NO_EPISODE.
    """

    faults: str = ""
    node: str = ""
    proof: str = ""
    episode: str = NO_EPISODE


class Occurrences(Options):
    """How often one failure occurred in one configuration and episode, and in which circumstances.

    Attributes:
        configuration: The plan, its driver and the options on the command line.
        episode: The plan's episode, if the failure belongs to one. A line with EVERY_EPISODE
            accepts it in those that have no line.
        runs: The number of runs with a verdict.
        failed: The number of those with the failure.
        faults: The number of failed runs for each value of `Circumstances.faults`. A run with
            several occurrences counts for each of their values.
        nodes: The same for `Circumstances.node`.
        proofs: The same for `Circumstances.proof`.
        plan_digest: A digest of what the plan meant, unless an earlier release counted the runs.
    """

    configuration: str
    episode: str = NO_EPISODE
    runs: _Count
    failed: _Count = 0
    faults: dict[str, _Count] = field(default_factory=dict)
    nodes: dict[str, _Count] = field(default_factory=dict)
    proofs: dict[str, _Count] = field(default_factory=dict)
    plan_digest: str = ""

    @property
    def circumstances(self) -> dict[str, int]:
        """The number of failed runs for each circumstance of any kind."""
        return self.faults | self.nodes | self.proofs

    def is_comparable(self, now: Occurrences) -> bool:
        """Return whether later runs had the same episode of the same plan, as far as is known."""
        is_same_place = (self.configuration, self.episode) == (now.configuration, now.episode)
        return is_same_place and self.plan_digest in ("", now.plan_digest)

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each count that exceeds its total."""
        if self.failed > self.runs:
            yield OptionError(("failed",), "must not exceed `runs`")
        for key in _KINDS:
            if max(getattr(self, key).values(), default=0) > self.failed:
                yield OptionError((key,), "no count may exceed `failed`")

    @classmethod
    def from_failed_run(cls, configuration: str, found: Sequence[Circumstances]) -> Occurrences:
        """Count one run that has the failure."""
        return cls(
            configuration=configuration,
            runs=1,
            failed=1,
            faults={one.faults: 1 for one in found if one.faults},
            nodes={one.node: 1 for one in found if one.node},
            proofs={one.proof: 1 for one in found if one.proof},
        )

    def __add__(self, other: Occurrences) -> Occurrences:
        return replace(
            self,
            runs=self.runs + other.runs,
            failed=self.failed + other.failed,
            faults=dict((Counter(self.faults) + Counter(other.faults)).most_common()),
            nodes=dict((Counter(self.nodes) + Counter(other.nodes)).most_common()),
            proofs=dict((Counter(self.proofs) + Counter(other.proofs)).most_common()),
        )


def list_episodes(found: Sequence[Circumstances]) -> set[str]:
    """Return the episodes in which a run has shown a failure, which may include NO_EPISODE."""
    return {one.episode for one in found} or {NO_EPISODE}


def list_covered_episodes(accepted: Sequence[Occurrences]) -> frozenset[str] | None:
    """Return the episodes in which an accepted failure was seen, or None if it may be in any."""
    if any(line.episode == EVERY_EPISODE for line in accepted):
        return None
    return frozenset(line.episode for line in accepted if line.failed) or None


def cover_all_episodes(accepted: Sequence[Occurrences]) -> tuple[Occurrences, ...]:
    """Return `accepted` with a line that stands for all other episodes of each plan."""
    lines = {(line.configuration, line.episode): line for line in accepted}
    for line in sorted(accepted, key=lambda line: line.runs, reverse=True):
        if line.episode and line.failed:
            rest = replace(line, episode=EVERY_EPISODE, failed=0, faults={}, nodes={}, proofs={})
            lines.setdefault((line.configuration, EVERY_EPISODE), rest)
    return tuple(lines.values())


def may_spread(accepted: Sequence[Occurrences]) -> bool:
    """Return whether a failure will probably occur in an episode that its acceptance lacks.

    If one of its episodes has shown it only once, others have probably missed it by chance.
    """
    lines = [line for line in accepted if line.episode and line.failed]
    is_scattered = len(lines) > 1 and any(line.failed == 1 for line in lines)
    return is_scattered and list_covered_episodes(accepted) is not None


def is_listed(found: Sequence[Circumstances], accepted: Sequence[Occurrences]) -> bool:
    """Return whether all the known circumstances of a run were seen before."""
    return not list_new_circumstances(accepted, [Occurrences.from_failed_run("", found)])


def list_new_circumstances(
    accepted: Sequence[Occurrences], current: Sequence[Occurrences]
) -> list[str]:
    """Return the circumstances that only `current` has."""
    before = _sum_occurrences(accepted).circumstances
    return [name for name in _sum_occurrences(current).circumstances if name not in before]


def describe_change(
    accepted: Sequence[Occurrences], current: Sequence[Occurrences], *, has_same_programs: bool
) -> str:
    """Say in a clause how a failure clearly differs from what was accepted, or return "".

    Args:
        accepted: What the acceptance recorded, for each configuration and episode.
        current: The same counts for one campaign.
        has_same_programs: Whether both tested the same programs. Frequencies are then not
            compared, because only the machine or the plan can have changed them.
    """
    frequencies: list[_Frequency] = []
    for now in current:
        if not now.failed:  # That may be a fix, which `FixTracker` decides.
            continue
        if before := _find_comparable(accepted, now):
            frequencies += _list_frequencies(before, now)
            changes = [_describe_replacement(kind, before, now) for kind in _KINDS]
        else:  # Another plan has other faults and another rate, so only the nodes compare.
            total = _sum_occurrences([line for line in accepted if line.episode == now.episode])
            before = replace(total, runs=total.failed)
            changes = [_describe_replacement("nodes", before, replace(now, runs=now.failed))]
        if any(changes):
            return next(filter(None, changes))
    return "" if has_same_programs else _describe_other_frequency(frequencies)


def _find_comparable(accepted: Sequence[Occurrences], now: Occurrences) -> Occurrences | None:
    """Return the counts of the same episode, or else those of the episodes without the failure."""
    rest = [
        replace(line, episode=now.episode)
        for line in accepted
        if now.episode and line.episode == EVERY_EPISODE and not line.failed
    ]
    return next((line for line in (*accepted, *rest) if line.is_comparable(now)), None)


def _sum_occurrences(occurrences: Sequence[Occurrences]) -> Occurrences:
    return sum(occurrences, Occurrences(configuration="", runs=0))


def _describe_replacement(kind: str, before: Occurrences, now: Occurrences) -> str:
    """Describe a failure that has left all its circumstances of one kind for others, or give ""."""
    counts_before: dict[str, int] = getattr(before, kind)
    counts_now: dict[str, int] = getattr(now, kind)
    if not counts_now or counts_before.keys() & counts_now.keys():
        return ""
    # A circumstance that was seen only once may be one of very many, which need never recur.
    repeated = [count for count in counts_before.values() if count > 1]
    single_count = len(counts_before) - len(repeated)
    at_most = min(sum(repeated), before.failed - single_count)  # One run may have had several.
    recurring = max([0, at_most, *repeated])
    chance = compute_chance_of_absence(recurring, before.runs - recurring, now.runs)
    if chance >= MAX_CHANCE_OF_REPLACEMENT:
        return ""
    return f"it occurred {_format_counts(counts_before)}, but now only {_format_counts(counts_now)}"


def _format_counts(counts: Mapping[str, int]) -> str:
    return join_truncated(f"{name} ({pluralize(runs, 'run')})" for name, runs in counts.items())


class _Frequency(NamedTuple):
    """How many runs failed in one circumstance, or in any if that is "", then and now."""

    episode: str
    circumstance: str
    before: int
    runs_before: int
    now: int
    runs_now: int

    @property
    def is_large_change(self) -> bool:
        lower, higher = sorted((self.before * self.runs_now, self.now * self.runs_before))
        return higher >= MIN_FREQUENCY_RATIO * lower

    @property
    def is_overall_rise(self) -> bool:
        return not self.circumstance and self.now * self.runs_before > self.before * self.runs_now

    @property
    def chance(self) -> float:
        """The probability of so large a difference in either direction, if nothing has changed."""
        return 2 * min(
            compute_chance_of_excess(self.before, self.runs_before, self.now, self.runs_now),
            compute_chance_of_excess(self.now, self.runs_now, self.before, self.runs_before),
        )

    def __str__(self) -> str:
        where = f"{self.circumstance} " if self.circumstance else ""
        if self.episode:
            where += f"in episode {self.episode} "
        return (
            f"it occurred {where}in {self.before:,} of {pluralize(self.runs_before, 'run')}, "
            f"but now in {self.now:,} of {self.runs_now:,}"
        )


def _list_frequencies(before: Occurrences, now: Occurrences) -> Iterator[_Frequency]:
    counts_before = {"": before.failed, **before.circumstances}
    counts_now = {"": now.failed, **now.circumstances}
    for name in counts_now | counts_before:
        earlier = counts_before.get(name, 0)
        yield _Frequency(now.episode, name, earlier, before.runs, counts_now.get(name, 0), now.runs)


def _describe_other_frequency(frequencies: Sequence[_Frequency]) -> str:
    """Describe the clearest change, if it is significant after the Bonferroni correction."""
    changed = [frequency for frequency in frequencies if frequency.is_large_change]
    overall_count = sum(not frequency.circumstance for frequency in frequencies)
    for each in sorted(changed, key=lambda frequency: frequency.chance):
        if each.chance * len(frequencies) < MAX_CHANCE_OF_OTHER_FREQUENCY:
            return str(each)
        if each.is_overall_rise and each.chance * overall_count < MAX_CHANCE_OF_RISE:
            return str(each)
    return ""


def compute_chance_of_excess(failed: int, runs: int, other_failed: int, other_runs: int) -> float:
    """Return the probability that `runs` get at least `failed` of all failures, at equal rates.

    This is Fisher's exact test, on one side.

    >>> round(compute_chance_of_excess(failed=3, runs=4, other_failed=1, other_runs=4), 3)
    0.243
    """
    total = failed + other_failed
    log_all = _log_combinations(runs + other_runs, total)
    return sum(
        math.exp(
            _log_combinations(runs, count) + _log_combinations(other_runs, total - count) - log_all
        )
        for count in range(failed, min(total, runs) + 1)
    )


def _log_combinations(total: int, chosen: int) -> float:
    return math.lgamma(total + 1) - math.lgamma(chosen + 1) - math.lgamma(total - chosen + 1)
