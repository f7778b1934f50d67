"""Check the comparisons of dumps that the workload `same-state` has recorded.

docs/same-state.md has the rules. A history has only the entries that differ, because all
dumps together would be far larger than its operations.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import convert, json, to_builtins

from weaklink.checker.base.violation import Violation, result_from_violations
from weaklink.checker.interface import CheckBudget, CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.errors import truncate_middle
from weaklink.harness.base.text import pluralize
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.same_state import (
    DIFFERENCE_F,
    ROUND_F,
    RoundSummary,
    StateDifference,
)
from weaklink.nemesis.recorded.episodes import RecordedEpisode, find_episode_at, find_episodes

MAX_SHOWN_LENGTH = 200  # Of a value or a request, in characters.
MAX_SHOWN_REQUESTS = 12


class SameStateChecker:
    """Reports each cause of a difference once, and requires that something was compared."""

    name = "same-state"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Return invalid if any entry differed, and unknown if a round could not compare."""
        events = [op for op in history.ops if not op.is_client]
        rounds = [convert(event.value, RoundSummary) for event in events if event.f == ROUND_F]
        episodes = find_episodes(history)
        violations = [
            _explain(history, event, find_episode_at(episodes, event.time))
            for event in events
            if event.f == DIFFERENCE_F
        ]
        violations.sort(key=lambda violation: violation.fields["request"] is None)
        data: dict[str, Any] = {
            "rounds": len(rounds),
            "cases": sum(summary.sent for summary in rounds),
            "across_replicas": sum(summary.across_replicas for summary in rounds),
            "across_episodes": sum(summary.across_episode for summary in rounds),
            "differing": sum(summary.differing for summary in rounds),
        }
        data["statement"] = _summarize(data, violations)
        unknown_reason = _find_missing_evidence(rounds, has_episodes=bool(episodes))
        return result_from_violations(history, violations, data, unknown_reason)


def _summarize(counts: Mapping[str, int], violations: Sequence[Violation]) -> str:
    if not violations:
        return (
            f"compared {pluralize(counts['across_episodes'], 'case')} across an episode, and "
            f"{counts['across_replicas']:,} between replicas"
        )
    causes = [
        f"{violation.fields['part']} after {violation.fields['request'] or 'several requests'}"
        for violation in violations
    ]
    return f"{counts['differing']:,} of {counts['cases']:,} cases differ: {'; '.join(causes)}"


def _find_missing_evidence(rounds: list[RoundSummary], *, has_episodes: bool) -> Finding | None:
    obstacles = Counter(summary.obstacle for summary in rounds if summary.obstacle)
    if obstacles:
        obstacle, count = obstacles.most_common(1)[0]
        message = f"in {count} of {pluralize(len(rounds), 'round')}, {obstacle}"
    elif has_episodes and not any(summary.across_episode for summary in rounds):
        message = "no data was compared before and after an episode"
    elif not has_episodes and not any(summary.across_replicas for summary in rounds):
        message = "the run had neither an episode nor two replicas to compare"
    else:
        return None
    return FindingCode.STATE_NOT_COMPARED.finding(message)


def _explain(history: History, event: Op, episode: RecordedEpisode | None) -> Violation:
    difference = convert(event.value, StateDifference)
    expected, actual = map(_format_entry, _narrow(difference.expected, difference.actual))
    if difference.reference is None:
        label = f"the episode `{episode.label}`" if episode else "an episode"
        headline = "an episode changed data that no request touched"
        observation = f"was {expected}, but is {actual} at {difference.node} after {label}"
    else:
        headline = "the replicas disagree, although all requests have finished"
        observation = f"is {expected} at {difference.reference}, but {actual} at {difference.node}"

    texts = [truncate_middle(text, MAX_SHOWN_LENGTH) for text in difference.request_texts]
    requests = "; ".join(texts[:MAX_SHOWN_REQUESTS])
    if len(texts) > MAX_SHOWN_REQUESTS:
        requests += f"; and {len(texts) - MAX_SHOWN_REQUESTS:,} more"
    note = "With any one of these requests left out, the difference did not appear."
    if difference.cause is None:
        requests += " (not fully shrunk)"
        note = "Shrinking did not finish, so some of these requests may not matter."

    calls = [call for call in history.calls if call.invoke.index in difference.ops]
    return Violation(
        FindingCode.STATE_DIFFERS.rule.reword(headline=headline),
        f"the entry {difference.path} {observation}. Requests: {requests}",
        culprit=calls[-1] if calls else None,
        related=calls[-MAX_SHOWN_REQUESTS:-1],
        notes=[note],
        all_keys=True,
        fields={
            "part": difference.part,
            "request": difference.cause,
            "node": difference.node,
            "reference": difference.reference,
            "requests": to_builtins(difference.requests),
            "time_ns": event.time,
        },
    )


def _narrow(expected: Any, actual: Any) -> tuple[Any, Any]:
    """Leave out the members that two mappings have in common."""
    if not (isinstance(expected, dict) and isinstance(actual, dict)):
        return expected, actual
    same = {name for name in expected.keys() & actual.keys() if expected[name] == actual[name]}
    return (
        {name: value for name, value in expected.items() if name not in same},
        {name: value for name, value in actual.items() if name not in same},
    )


def _format_entry(entry: Any) -> str:
    if entry is None:
        return "absent"
    return truncate_middle(json.encode(entry).decode(), MAX_SHOWN_LENGTH)
