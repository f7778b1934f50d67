"""The runner of the benchmark of ordinary bugs."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.ordinary_bugs.__main__ import main
from bench.ordinary_bugs.outcomes import Outcome, Verdict, format_totals, list_finding_codes
from bench.ordinary_bugs.servers import (
    BenchmarkError,
    Case,
    Edit,
    cases_from_file_names,
    list_bundled_servers,
    load_server,
)
from weaklink.harness.build.build import load_plan


def test_edit_replaces_its_only_match() -> None:
    assert Edit("log.go", "a != b", "a < b").apply("if a != b {") == "if a < b {"


@pytest.mark.parametrize("count", [0, 2])
def test_edit_must_match_exactly_once(count: int) -> None:
    with pytest.raises(BenchmarkError, match=rf"log\.go .* not {count} times"):
        Edit("log.go", "a != b", "a < b").apply("if a != b {}\n" * count)


def test_first_letter_of_a_plan_says_whether_it_is_broken() -> None:
    assert cases_from_file_names(["c1.yaml", "xb1.yaml", "b1.yaml"]) == (
        Case("b1", True, "b1.yaml", ("nemesis=standard",)),
        Case("c1", False, "c1.yaml", ("nemesis=standard",)),
    )


@pytest.mark.parametrize("name", list_bundled_servers())
def test_every_case_has_a_plan_and_every_defect_is_switched_on(name: str) -> None:
    server = load_server(name)
    assert all((server.directory / case.plan).is_file() for case in server.cases)
    assert all(case.overrides or case.edit for case in server.cases if case.is_broken)


@pytest.mark.parametrize("name", ["gostore", "nodestore"])
def test_name_of_a_case_replaces_the_mode_in_every_plan(name: str) -> None:
    server = load_server(name)
    for case in {case.plan: case for case in server.cases}.values():
        command = load_plan(server.directory / case.plan, case.overrides).system.options["command"]
        assert command[command.index(case.name) - 1].lstrip("-") == "mode"


def test_codes_of_violations_come_first_and_once() -> None:
    checks = {
        "coverage": {"verdict": "unknown", "findings": [{"code": "few-reads"}]},
        "stats": {"verdict": "valid", "findings": []},
        "set": {"verdict": "invalid", "findings": [{"code": "lost"}, {"code": "lost"}]},
    }
    assert list_finding_codes({"results": checks}) == ("lost", "few-reads")


def test_totals_count_only_a_failure_as_found() -> None:
    exit_codes = {True: [1, 1, 1, 2, 0, 0, 255, -9], False: [0, 0, 0, 2, 2, 1]}
    outcomes = [
        Outcome("kv", Case("case", is_broken, "plan"), 1, Verdict.from_exit_code(code), (), 0, 0)
        for is_broken, codes in exit_codes.items()
        for code in codes
    ]
    assert format_totals("kv", outcomes).splitlines() == [
        "kv",
        "  runs with a defect: 8 (found: 3, unknown: 1, missed: 2, errors: 2)",
        "  runs without: 6 (passed: 3, unknown: 2, false failures: 1, errors: 0)",
    ]


def test_server_without_its_toolchain_is_skipped(tmp_path: Path) -> None:
    result = CliRunner().invoke(main, ["nodestore"], env={"PATH": str(tmp_path)})
    assert "Skipped nodestore, which needs node" in result.output


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["no-such-server"], "neither a server"),
        (["gostore", "--only", "x*"], "no case matches x*"),
        (["--seeds", "1,x"], "--seeds"),
    ],
)
def test_bad_arguments_get_an_error(arguments: list[str], message: str) -> None:
    result = CliRunner().invoke(main, arguments)
    assert result.exit_code != 0
    assert message in result.output
