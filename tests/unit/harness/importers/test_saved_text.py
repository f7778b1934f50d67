"""Weaklink reads back the histories that it writes, with any text in them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from random import Random

import pytest

from tests.support.seeds import Seeds
from tests.support.texts import generate_text
from weaklink.harness.history.history import dump_jsonl
from weaklink.harness.history.op import Op
from weaklink.harness.importers.edn import dump_edn
from weaklink.harness.importers.file_loader import load_file


@pytest.mark.parametrize("dump", [dump_jsonl, dump_edn])
def test_keys_and_values_are_read_back(
    dump: Callable[[Sequence[Op], Path], None], seeds: Seeds, tmp_path: Path
) -> None:
    for seed in seeds(3):
        rng = Random(seed)
        ops = [
            Op(index, index, index, "invoke", "write", generate_text(rng), key=generate_text(rng))
            for index in range(200)
        ]
        dump(ops, tmp_path / "history")
        loaded = load_file(tmp_path / "history")
        assert [(op.key, op.value) for op in loaded] == [(op.key, op.value) for op in ops]
