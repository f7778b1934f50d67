"""Tests of the paper claims: valid plans, a few cheap measurements, and failure reporting."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest

from bench.papers import cli as commands, experiment, report, zookeeper_claims
from bench.papers.__main__ import main
from bench.papers.conclusion import ClaimStatus, Conclusion, conclude
from bench.papers.experiment import (
    EXACT_COUNT,
    FIGURE,
    LECTURE,
    METHODS,
    ClaimMeasurement,
    ExperimentRunner,
    PaperClaim,
    make_claim_row,
)
from bench.papers.registry import CLAIMS
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.plan_loader import load_plans
from weaklink.harness.plan.overrides import PlanOverrides

PLANS = sorted({plan for claim in CLAIMS for plan in claim.plans})


@pytest.mark.parametrize("name", PLANS)
def test_plan_of_a_claim_is_valid(name: str) -> None:
    load_plans([str(experiment.find_plan_file(name))], PlanOverrides())


def test_every_bundled_plan_is_used_by_a_claim() -> None:
    bundled = {path.stem for path in experiment.PLANS_DIR.glob("*.yaml")}
    assert bundled <= set(PLANS)


def test_registry_has_all_thirteen_lecture_claims() -> None:
    assert sum(claim.kind == LECTURE for claim in CLAIMS) == 13


def test_names_are_unique() -> None:
    assert len({claim.name for claim in CLAIMS}) == len(CLAIMS)


CHEAP_CLAIMS = ("cr-latency", pytest.param("herd", marks=pytest.mark.real))


@pytest.mark.parametrize("name", CHEAP_CLAIMS)
def test_cheap_claim_holds(name: str, tmp_path: Path) -> None:
    claim = next(claim for claim in CLAIMS if claim.name == name)
    runner = ExperimentRunner(tmp_path, tmp_path)
    measurement = claim.measure(runner)
    assert make_claim_row(claim, measurement, *runner.conditions).conclusion == Conclusion()
    assert measurement.how in METHODS
    assert all((tmp_path / plot).stat().st_size for plot in measurement.plots)
    msgspec.json.encode(measurement)


def test_latency_claim_fails_with_different_service_times(tmp_path: Path) -> None:
    class SlowerUpdateLab(ExperimentRunner):
        def simulate(  # type: ignore[override]
            self, plan: object, *overrides: str, **options: object
        ) -> object:
            overrides = (*overrides, "service_times.update=21ms")
            return super().simulate(plan, *overrides, **options)  # type: ignore[arg-type]

    claim = next(claim for claim in CLAIMS if claim.name == "cr-latency")
    measurement = claim.measure(SlowerUpdateLab(tmp_path, tmp_path))
    assert make_claim_row(claim, measurement).conclusion.status == "violated"
    assert "96 ms" in measurement.ours


@pytest.mark.real
def test_command_measures_claims_in_worker_processes(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["slow-replica", "cr-latency", "--results-dir", str(tmp_path)]) == 0
    captured = capsys.readouterr()
    assert "2 of 2 claims hold." in captured.out
    assert "slow-replica: holds" in captured.err
    assert (tmp_path / "claims" / "rows" / "cr-latency.json").exists()
    assert (tmp_path / "claims" / "slow-replica.png").stat().st_size
    assert "](./slow-replica.png)" in (tmp_path / "claims" / "claims.md").read_text()


Experiment = Callable[[ExperimentRunner], ClaimMeasurement]


def conclude_experiment(measure: Experiment, directory: Path, live: bool = False) -> Conclusion:
    (directory / "rows").mkdir()
    claim = PaperClaim("some", FIGURE, "a paper", "It is so.", (), measure, live)
    return commands._measure_claim(claim, directory).conclusion


def test_exception_in_a_claim_is_an_error(tmp_path: Path) -> None:
    def measure(runner: ExperimentRunner) -> ClaimMeasurement:
        raise ValueError("no such thing")

    conclusion = conclude_experiment(measure, tmp_path)
    assert conclusion.status == "error" and "no such thing" in conclusion.reason


@pytest.mark.quick
@pytest.mark.parametrize(
    ("conditions", "numbers_agree", "expected"),
    [
        ("holds", True, "holds"),
        ("holds", False, "violated"),
        ("holds unknown", True, "unknown"),
        ("unknown", False, "unknown"),
        ("unknown violated holds", True, "violated"),
        ("violated error", True, "violated"),
    ],
)
def test_violation_outranks_missing_evidence_which_outranks_numbers(
    conditions: str, numbers_agree: bool, expected: str
) -> None:
    parsed = [Conclusion(ClaimStatus(status)) for status in conditions.split()]
    assert conclude(parsed, numbers_agree=numbers_agree).status == expected


@pytest.mark.parametrize(
    ("override", "expected"),
    [
        ("thresholds.min_ok_ops=10", "holds"),
        ("thresholds.min_ok_ops=100000", "unknown"),
        ("system.bug=read-passes-own-write", "violated"),
    ],
)
def test_client_order_tells_unknown_from_violated(
    override: str, expected: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(zookeeper_claims, "SEEDS", [1])
    monkeypatch.setattr(zookeeper_claims, "find_detecting_seed", lambda *arguments: 1)
    monkeypatch.setattr(experiment, "load_plan", lambda path, _: load_plan(path, [override]))
    claim = next(claim for claim in CLAIMS if claim.name == "client-order")
    assert conclude_experiment(claim.measure, tmp_path).status == expected


def test_numbers_from_a_run_without_its_fault_prove_nothing(tmp_path: Path) -> None:
    def measure(runner: ExperimentRunner) -> ClaimMeasurement:
        runner.simulate("chain-slow-replica", "time_limit=2s", check=False)
        return ClaimMeasurement("no delay", "no delay", EXACT_COUNT)

    assert conclude_experiment(measure, tmp_path).status == "unknown"


def test_median_without_samples_is_unknown(tmp_path: Path) -> None:
    def measure(runner: ExperimentRunner) -> ClaimMeasurement:
        return ClaimMeasurement("1", "", EXACT_COUNT, experiment.median_latency_ms([]) == 1)

    assert conclude_experiment(measure, tmp_path).status == "unknown"


@pytest.mark.parametrize(
    ("live", "cpu_percent", "expected"),
    [(True, 2, "violated"), (True, 90, "unknown"), (False, 90, "violated")],
)
def test_live_timings_refute_a_claim_only_on_an_idle_machine(
    live: bool, cpu_percent: int, expected: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("psutil.cpu_percent", lambda interval: cpu_percent)
    measurement = ClaimMeasurement("1 ms", "2 ms", experiment.LIVE, numbers_agree=False)
    assert conclude_experiment(lambda runner: measurement, tmp_path, live).status == expected


@pytest.mark.parametrize(
    ("status", "exit_code"), [("holds", 0), ("violated", 1), ("unknown", 2), ("error", 255)]
)
def test_command_fails_unless_every_claim_holds(
    status: str, exit_code: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows = [
        make_claim_row(CLAIMS[0], None, Conclusion(ClaimStatus(status), "the reason")),
        make_claim_row(CLAIMS[1], None, Conclusion()),
    ]
    monkeypatch.setattr(commands, "_measure_in_workers", lambda *arguments: rows)
    assert main(["--results-dir", str(tmp_path)]) == exit_code
    assert ("the reason" in (tmp_path / "claims/claims.md").read_text()) == bool(exit_code)


def test_unknown_claim_is_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["herds"]) == 254
    assert "unknown claim 'herds'" in capsys.readouterr().err


def test_page_marks_claim_that_does_not_hold() -> None:
    claim = PaperClaim("some", FIGURE, "a paper", "It is so.", (), lambda lab: measurement)
    measurement = ClaimMeasurement("1", "2", EXACT_COUNT, numbers_agree=False)
    text = report.format_markdown([make_claim_row(claim, measurement)], "claims")
    assert "| [some](claims/details.md#some) | a paper | 1 | 2 | exact count |  | **no** |" in text
    assert "0 of 1 claims hold." in text
