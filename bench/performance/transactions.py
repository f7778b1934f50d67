"""How fast the checker `transactions` is: histories of a correct database and of weak ones, and one
from a file, beside msgspec, which only decodes it.

python -m bench.performance.transactions [transactions ...]
"""

from __future__ import annotations

import re
import shutil
import sys
import tempfile
import time
from pathlib import Path

import msgspec

from tests.support.fakes import transactional_database
from tests.support.fakes.transactional_database import Profile
from weaklink.checker.base.budget import Unlimited
from weaklink.checker.transactions import Transactions
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.history.history import encode
from weaklink.harness.history.op import Op
from weaklink.harness.store.history_loader import load

CASES = (
    (
        "correct, 20 clients",
        transactional_database.Store,
        Profile(processes=20, keys=10, lost=0.01),
    ),
    (
        "correct, 100 clients",
        transactional_database.Store,
        Profile(processes=100, keys=30, lost=0.01),
    ),
    ("stale reads", transactional_database.StaleReads, Profile(processes=20, keys=10, lost=0.01)),
    (
        "snapshot isolation",
        transactional_database.Snapshots,
        Profile(processes=20, keys=10, lost=0.01),
    ),
    (
        "read committed",
        transactional_database.ReadCommitted,
        Profile(processes=20, keys=10, lost=0.01),
    ),
)


def from_file(count: int) -> None:
    """Print how long a valid history takes from its file, and msgspec for its lines; the second
    time, when the kernels are loaded."""
    history = transactional_database.history(
        transactional_database.Store, 1, count, Profile(processes=20, keys=1000, lost=0)
    )
    path = Path(tempfile.mkdtemp()) / "history.jsonl"
    lines = b"".join(map(encode, history.ops))  # keys k7.0 as whole numbers, as Jepsen has them
    path.write_bytes(re.sub(rb'"k(\d+)\.(\d+)"', rb"1\g<1>000\g<2>", lines))
    for _ in range(2):
        begun = time.perf_counter()
        with gc_paused():  # or Python would look for garbage all the time
            msgspec.json.Decoder(Op).decode_lines(path.read_bytes())
            decoded = time.perf_counter()
        verdict = Transactions().check(load(path), Unlimited()).verdict
        took = time.perf_counter() - decoded
    times = took / (decoded - begun)
    print(f"{count} transactions from a file: {took:.2f} s, {verdict}, {times:.1f} times msgspec's")
    shutil.rmtree(path.parent)


def main(counts: list[int]) -> None:
    """Print a line a case."""
    for count in counts:
        from_file(count)
        for name, make, profile in CASES:
            history = transactional_database.history(make, 1, count, profile)
            begun = time.perf_counter()
            result = Transactions().check(history, Unlimited())
            took = time.perf_counter() - begun
            data = result.data
            print(
                f"{count} transactions, {name}: {took:.2f} s, {data['statement']} "
                f"({data['keys']} keys; {data['names'] or 'no anomaly'})",
                flush=True,
            )


if __name__ == "__main__":
    main([int(word) for word in sys.argv[1:]] or [10_000, 100_000])
