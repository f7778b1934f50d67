"""Run failing scenarios, optionally with every sentence in Weaklink's source reworded.

Usage: python -m tests.support.rewording original|reworded [live]

The output is a JSON object that has the signatures, exit code, attribution and text of each
scenario. With "reworded", an import hook scrambles the string literals that contain prose.
"""

from __future__ import annotations

import ast
import gc
import json
import os
import re
import sys
import zlib
from collections.abc import Iterator
from importlib.machinery import SourceFileLoader
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from types import CodeType
from typing import Any

from tests.support.paths import DATA, ROOT

_PROSE = re.compile(r"[A-Za-z]{2} [A-Za-z]| [a-z]{2,} ")
_WORD = re.compile(r"\{[^{}]*\}|%\w|(?P<word>[A-Za-z]+)")  # Format placeholders are kept.
# Literals with spaces that are identifiers in plans, histories or signatures, and not prose.
_IDENTIFIERS = re.compile(
    r"(strong (session )?|strict )?(serializable|snapshot isolation|parallel snapshot isolation"
    r"|read \w+|monotonic atomic view|repeatable read|cursor stability)"
    r"|at (least|most)( once)?| with "
)


def reword(text: str) -> str:
    """Replace each word with another of the same length.

    The result depends on the whole text, so a fragment of a sentence no longer occurs in it.
    """
    shift = 1 + zlib.crc32(text.encode(errors="replace")) % 25

    def scramble(match: re.Match[str]) -> str:
        if not match["word"]:
            return match[0]
        return "".join(chr(ord("a") + (ord(c) - ord("a") + shift) % 26) for c in match[0].lower())

    return _WORD.sub(scramble, text)


class _Rewriter(ast.NodeTransformer):
    def visit_Expr(self, node: ast.Expr) -> ast.AST:
        is_docstring = isinstance(node.value, ast.Constant)
        return node if is_docstring else self.generic_visit(node)

    def visit_Call(self, node: ast.Call) -> ast.AST:
        # A pattern keeps its words, so it stops matching any message that was reworded.
        function = node.func
        is_regex = isinstance(function, ast.Attribute) and getattr(function.value, "id", "") == "re"
        return node if is_regex else self.generic_visit(node)

    def visit_Constant(self, node: ast.Constant) -> ast.AST:
        text = node.value
        if isinstance(text, str) and _PROSE.search(text):
            is_pattern = "\\" in text or "(?" in text
            if not is_pattern and not _IDENTIFIERS.fullmatch(text):
                node.value = reword(text)
        return node


def install_import_hook() -> None:
    """Reword Weaklink's modules as they are imported, without using the bytecode cache."""
    assert not any(name.startswith("weaklink") for name in sys.modules)
    get_original_code = SourceFileLoader.get_code

    def get_code(loader: SourceFileLoader, fullname: str) -> CodeType | None:
        # The rename tables contain former plan keys such as "in the end", which are not prose.
        if not fullname.startswith("weaklink.") or fullname.endswith("renames"):
            return get_original_code(loader, fullname)
        tree = _Rewriter().visit(ast.parse(loader.get_data(loader.path)))
        return compile(tree, loader.path, "exec", dont_inherit=True)

    SourceFileLoader.get_code = get_code  # type: ignore[assignment, method-assign]


class CrashingChecker:
    name = "crashing"

    def check(self, history: Any, budget: Any) -> Any:
        raise KeyError(7)


def _make_plan(system: Any, workload: str = "register", **keys: Any) -> dict[str, Any]:
    defaults = {"time_limit": "2s", "rate": 30, "concurrency": 3, "recovery_time": "1s"}
    return {"name": "scenario", "system": system, "workload": workload, **defaults, **keys}


def _simulated_plans() -> dict[str, Any]:
    return {
        "stale read": DATA / "rewording/toy.yaml",
        "invariant": DATA / "rewording/layouts.yaml",
        "fault not scheduled": DATA / "rewording/early.yaml",
        "assertion in a bundled node": _make_plan(
            {
                "name": "raft",
                "bug": "elect-shorter-log",
                "election_timeout": "60ms",
                "heartbeat": "20ms",
            },
            nodes=5,
            rate=100,
            time_limit="20s",
            nemesis=[
                {"fault": "kill", "targets": "leader", "interval": "40ms"},
                {
                    "fault": "packet",
                    "targets": "all",
                    "delay": "10ms",
                    "loss": 0.3,
                    "interval": "1s",
                },
            ],
            driver_options={"invariants": False},
        ),
        "too few operations": _make_plan("raft", rate=1),
        "missing violation": _make_plan("raft", expect={"linearizable": "invalid"}),
    }


def _live_plans() -> dict[str, Any]:
    paths = [DATA / "rewording/crash.yaml", DATA / "rewording/nostart.yaml"]
    paths += ROOT.glob("*/tests/data/rewording/*.yaml")  # Those of optional packages.
    return {path.stem: path for path in paths}


def _run_plans(plans: dict[str, Any]) -> Iterator[tuple[str, dict[str, Any]]]:
    from weaklink.harness.executors.execution import run_catching_errors
    from weaklink.harness.plan.parser import read_plan
    from weaklink.harness.results import attribution
    from weaklink.harness.run.options import Retention, RunOptions

    checked: list[Any] = []
    for name, source in plans.items():
        with TemporaryDirectory() as scratch:
            options = RunOptions(
                results_dir=Path(scratch),
                retention=Retention.NONE,
                on_checked=lambda *arguments: checked.append(arguments),
            )
            run = run_catching_errors(read_plan(source), options)
        if run.error:
            summary = {
                "attribution": attribution.attribute_error(run.error).component,
                "text": run.summary,
            }
        else:
            summary = _summarize(*checked[-1], run.results, run.notes)
        yield name, summary | {"signature": run.signature, "exit_code": run.exit_code}


def _check_histories() -> Iterator[tuple[str, dict[str, Any]]]:
    """Check random histories of every model, of transactions and of ZooKeeper."""
    from tests.unit.checker.test_golden_verdicts import GENERATED_CASES
    from weaklink import CasRegisterModel, History, LinearizabilityChecker, load
    from weaklink.checker.base.budget import default_budget
    from weaklink.harness.check.check_suite import CheckSuite
    from weaklink.harness.results.outcomes import compare_with_expected

    results = {
        f"{kind}/{seed}": generate(Random(f"{kind}/{seed}"))
        for kind, (count, generate) in GENERATED_CASES.items()
        if kind.endswith(", few") or kind in ("transactions", "zookeeper")
        for seed in range(count // 20)
    }
    history = load(DATA / "histories/cas-needs-its-write.jsonl")
    results |= CheckSuite(
        {"time limit": LinearizabilityChecker(CasRegisterModel())}, history, default_budget(1)
    ).explain()
    results |= CheckSuite({"checker crash": CrashingChecker()}, history).explain()
    for name, result in results.items():
        if (outcome := compare_with_expected(name, result, {})).exit_code:
            summary = _summarize(History([]), {name: result}, {name: outcome}, ())
            yield name, summary | {"exit_code": outcome.exit_code}


def _summarize(history: Any, results: Any, outcomes: Any, notes: Any) -> dict[str, Any]:
    from weaklink.harness.base.run_notes import NoteCode
    from weaklink.harness.results import attribution
    from weaklink.harness.results.headlines import format_headline
    from weaklink.harness.results.outcomes import failure_signatures, primary_failures

    check, first = next(iter(primary_failures(outcomes).items()))
    anomaly = next(iter(results[check].anomalies), None)
    notes = [note for note in notes if note.code != NoteCode.CONTROLLER_STALLED]  # Machine load.
    return {
        "signatures": [str(signature) for signature in failure_signatures(outcomes)],
        "attribution": attribution.attribute_verdict(
            check, outcomes, anomaly, history, notes
        ).component,
        "text": f"{format_headline(outcomes)} {first.message}",
    }


def main() -> None:
    gc.set_threshold(50_000, 20, 20)  # Syntax trees would trigger many full collections.
    if sys.argv[1] == "reworded":
        install_import_hook()
    if "live" in sys.argv[2:]:
        os.chdir(DATA / "rewording")
        summaries = dict(_run_plans(_live_plans()))
    else:
        summaries = dict(_run_plans(_simulated_plans())) | dict(_check_histories())
    json.dump(summaries, sys.stdout, indent=1)


if __name__ == "__main__":
    main()
