"""Drawing and scoring combinations of ordinary defects."""

import json
from collections.abc import Sequence
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.ordinary_bugs.__main__ import main
from bench.ordinary_bugs.findings import ReportedFinding, infer_findings
from bench.ordinary_bugs.outcomes import Outcome, Verdict
from bench.ordinary_bugs.running import Run
from bench.ordinary_bugs.servers import BenchmarkError, load_server
from bench.ordinary_bugs.triples import draw_triples, list_candidates, match_findings
from weaklink.nemesis.recorded.episodes import EpisodeStart, RecordedEpisode


def found(symptom: str, *episodes: str) -> ReportedFinding:
    return ReportedFinding(symptom, frozenset(episodes))


def test_finding_counts_for_one_defect_and_only_in_its_episode() -> None:
    stale = found("stale read", "isolate", "pause")
    alone = [[found("stale read", "isolate")], [stale], [found("lost writes", "crash")]]
    matches = match_findings(alone, [stale, found("lost writes", "pause")])
    assert [match for match in matches if match] == [stale]


def test_defect_with_two_symptoms_leaves_one_to_another() -> None:
    stale = found("stale read", "isolate")
    lost = found("lost writes", "isolate")
    assert match_findings([[stale, lost], [stale], []], [stale, lost]) == (lost, stale, None)


def test_run_without_a_table_has_a_finding_for_each_symptom() -> None:
    episodes = [
        RecordedEpisode(EpisodeStart(name, "n1", number, 3), None, 10 * number, 10 * number + 9)
        for number, name in enumerate(["isolate", "pause", "crash"])
    ]
    stale = [{"code": "element-stale", "message": "", "details": {"time_ns": t}} for t in (5, 15)]
    checks = {
        "fresh-reads": {"verdict": "invalid", "findings": stale},
        "availability": {
            "verdict": "invalid",
            "findings": [{"code": "service-stopped", "message": ""}],
        },
        "stats": {"verdict": "unknown", "findings": [{"code": "time-limit", "message": ""}]},
    }
    assert infer_findings({"results": checks}, episodes) == (
        found("stale read", "isolate", "pause"),
        found("no recovery", "crash"),
    )


def test_only_defects_that_are_found_alone_are_drawn() -> None:
    server = load_server("gostore")
    missed = list_candidates(server)[0].defects[0]

    def execute(runs: Sequence[Run]) -> list[Outcome]:
        outcomes = []
        for run in runs:
            verdict = Verdict.PASS if run.case.name.startswith(missed) else Verdict.FAIL
            outcomes.append(Outcome(server.name, run.case, run.seed, verdict, (), 0, 0))
        return outcomes

    expected = [triple for triple in list_candidates(server) if missed not in triple.defects]
    assert draw_triples(server, 5, 1, execute) == expected[:5]
    with pytest.raises(BenchmarkError, match="fewer than"):
        draw_triples(server, len(expected) + 1, 1, execute)


def test_saved_runs_are_scored_without_running_anything(tmp_path: Path) -> None:
    (tmp_path / "cases.yaml").write_text(
        "mode_key: mode\ncorrect: {}\n"
        "broken: {d1-a: {plan: register}, d2-b: {plan: register}, d3-c: {plan: cas-register}}"
    )
    results_dir = tmp_path / "results"
    symptoms_by_case = {
        "d1-a.cas-register": ["stale read"],
        "d2-b.cas-register": ["stale read"],
        "d3-c": ["wrong cas"],
        "d1+d2+d3": ["wrong cas", "stale read"],
    }
    for case, symptoms in symptoms_by_case.items():
        findings = [
            {"symptom": {"name": name}, "verdict": "invalid", "episodes": ["isolate"]}
            for name in symptoms
        ]
        results = {"exit_code": 1, "results": {}, "episode_table": {"findings": findings}}
        latest = results_dir / tmp_path.name / case / "seed-1" / "plan" / "latest"
        latest.mkdir(parents=True)
        (latest / "results.json").write_text(json.dumps(results))

    common = [str(tmp_path), "--reuse", "--results-dir", str(results_dir)]
    for option in (["--triples", "1"], ["--triples-from", str(results_dir / "triples.json")]):
        result = CliRunner().invoke(main, [*common, *option], catch_exceptions=False)
        assert "2 of 3 defects were separate findings" in result.output
