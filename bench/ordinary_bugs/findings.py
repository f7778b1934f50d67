"""The separate findings of a saved test, each with the episodes that showed it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from msgspec import Struct, convert

from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.symptoms import classify_finding
from weaklink.harness.history.history import load_jsonl
from weaklink.nemesis.recorded.episodes import RecordedEpisode, find_episodes

BEFORE_EPISODES = "(start)"


class ReportedFinding(Struct, frozen=True):
    """A violation that a test lists on its own. `symptom` is a name such as "stale read"."""

    symptom: str
    episodes: frozenset[str]

    def matches(self, other: ReportedFinding) -> bool:
        """Return whether both have the same symptom in some episode."""
        return self.symptom == other.symptom and not self.episodes.isdisjoint(other.episodes)

    def __str__(self) -> str:
        return f"{self.symptom} ({', '.join(sorted(self.episodes))})"


def read_findings(run_dir: Path, results: Mapping[str, Any]) -> tuple[ReportedFinding, ...]:
    """Return the violations of the test whose main run has this directory and results.json."""
    if table := results.get("episode_table"):
        return tuple(
            ReportedFinding(
                finding["symptom"]["name"], frozenset(finding["episodes"] or [BEFORE_EPISODES])
            )
            for finding in table.get("findings", ())
            if finding["verdict"] == "invalid"
        )
    history = run_dir / "history.jsonl"
    episodes = find_episodes(load_jsonl(history)) if history.exists() else []
    return infer_findings(results, episodes)


def infer_findings(
    results: Mapping[str, Any], episodes: Sequence[RecordedEpisode]
) -> tuple[ReportedFinding, ...]:
    """Return a finding for each symptom of a run that has no table of episodes.

    A violation belongs to the last episode that had begun at its time. One without a time belongs
    to the last of all, because an outage ended such a run.
    """
    names_by_symptom: dict[str, set[str]] = {}
    for check, result in results["results"].items():
        if result["verdict"] != "invalid":
            continue
        for finding in convert(result["findings"], list[Finding]):
            time = finding.details.get("time_ns")
            begun = [episode for episode in episodes if time is None or episode.start <= time]
            names = names_by_symptom.setdefault(classify_finding(check, finding).name, set())
            names.add(begun[-1].header.name if begun else BEFORE_EPISODES)
    return tuple(
        ReportedFinding(name, frozenset(names)) for name, names in names_by_symptom.items()
    )
