"""Tests of the paper claims: valid plans, a few cheap measurements, and failure reporting."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from bench.papers import cli as commands, experiment, report
from bench.papers.__main__ import main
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
from weaklink.harness.runner.build import load_plan

PLANS = sorted({plan for claim in CLAIMS for plan in claim.plans})


@pytest.mark.parametrize("name", PLANS)
def test_plan_of_a_claim_is_valid(name: str) -> None:
    load_plan(experiment.find_plan_file(name))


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
    measurement = claim.measure(ExperimentRunner(tmp_path, tmp_path))
    assert measurement.holds, measurement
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
    assert not measurement.holds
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


def test_exception_in_a_claim_is_reported_as_not_measured(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def raise_error(lab: ExperimentRunner) -> ClaimMeasurement:
        raise ValueError("no such thing")

    broken = PaperClaim("broken", FIGURE, "nowhere", "Nothing.", (), raise_error)
    monkeypatch.setattr(commands, "CLAIMS", (*CLAIMS, broken))
    (tmp_path / "rows").mkdir()
    result = commands._measure_and_save(tmp_path, "broken")
    assert not result.holds
    assert result.broke.startswith("ValueError: no such thing")
    assert "**not measured**" in report.format_markdown([result], "claims")


def test_unknown_claim_is_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["herds"]) == 254
    assert "unknown claim 'herds'" in capsys.readouterr().err


def test_page_marks_claim_that_does_not_hold() -> None:
    claim = PaperClaim("some", FIGURE, "a paper", "It is so.", (), lambda lab: measurement)
    measurement = ClaimMeasurement("1", "2", EXACT_COUNT, holds=False)
    text = report.format_markdown([make_claim_row(claim, measurement)], "claims")
    assert "| [some](claims/details.md#some) | a paper | 1 | 2 | exact count |  | **no** |" in text
    assert "0 of 1 claims hold." in text
