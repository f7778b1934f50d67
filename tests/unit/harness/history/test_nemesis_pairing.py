"""Overlapping nemesis operations are paired by their packages."""

from __future__ import annotations

from pathlib import Path
from random import Random
from typing import Any

import pytest

from tests.support.seeds import Seeds
from weaklink.harness.history.history import History, dump_jsonl
from weaklink.harness.history.op import INFO, NEMESIS, Op, invoke
from weaklink.harness.importers.edn import dump_edn
from weaklink.harness.importers.file_loader import load_file


def interleave_kills(rng: Random) -> tuple[list[Op], list[int]]:
    """Return a history of three `kill` packages, and the true partner of each event."""
    read = invoke("read", process=0, time=0)
    ops = [read, Op(1, 1, 0, "ok", "read")]
    partners = [1, 0]
    pending: dict[str, int] = {}
    for i in range(2, 40):
        package = rng.choice(["kill", "kill-2", "kill-3"])
        value = {"package": package}
        partners.append(pending.pop(package, -1))
        if partners[i] < 0:
            pending[package] = i
        else:
            partners[partners[i]] = i
            value = {"fault": "kill", "state": "installed"} | ({} if package == "kill" else value)
        ops.append(Op(i, i, NEMESIS, INFO, "kill", value))
    return ops, partners


@pytest.mark.parametrize("dump", [dump_jsonl, dump_edn])
def test_overlapping_faults_of_one_kind_are_paired(dump: Any, tmp_path: Path, seeds: Seeds) -> None:
    for seed in seeds(3):
        ops, partners = interleave_kills(Random(seed))
        dump(ops, tmp_path / "history")
        assert History(ops).partner == partners
        assert load_file(tmp_path / "history").partner == partners


def test_events_without_packages_alternate() -> None:
    values = [None, {"n1": "killed"}, {"fault": "a"}, {"fault": "b"}, "all"]
    ops = [Op(i, i, NEMESIS, INFO, "kill", value) for i, value in enumerate(values)]
    assert History(ops).partner == [1, 0, 3, 2, -1]
