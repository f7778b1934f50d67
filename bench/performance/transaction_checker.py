"""Benchmark the `transactions` checker on serializable and weakly isolated histories.

One history is also checked from a file, and compared with the time that msgspec needs to decode it.

    python -m bench.performance.transaction_checker [TRANSACTIONS ...]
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
from tests.support.fakes.transactional_database import TxnClientProfile
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.transactions import TransactionChecker
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.history.history import encode_jsonl_line
from weaklink.harness.history.op import Op
from weaklink.harness.results.history_loader import load

CASES = (
    (
        "correct, 20 clients",
        transactional_database.SerializableStore,
        TxnClientProfile(processes=20, keys=10, loss_probability=0.01),
    ),
    (
        "correct, 100 clients",
        transactional_database.SerializableStore,
        TxnClientProfile(processes=100, keys=30, loss_probability=0.01),
    ),
    (
        "stale reads",
        transactional_database.StaleReadStore,
        TxnClientProfile(processes=20, keys=10, loss_probability=0.01),
    ),
    (
        "snapshot isolation",
        transactional_database.SnapshotIsolationStore,
        TxnClientProfile(processes=20, keys=10, loss_probability=0.01),
    ),
    (
        "read committed",
        transactional_database.ReadCommittedStore,
        TxnClientProfile(processes=20, keys=10, loss_probability=0.01),
    ),
)


def measure_from_file(txn_count: int) -> None:
    """Print the time to load and check a valid history, relative to only decoding it.

    The second of two runs is reported, so that the kernels are already loaded.
    """
    history = transactional_database.generate_history(
        transactional_database.SerializableStore,
        1,
        txn_count,
        TxnClientProfile(processes=20, keys=1000, loss_probability=0),
    )
    path = Path(tempfile.mkdtemp()) / "history.jsonl"
    # Convert keys such as "k7.0" to integers, as in Jepsen's histories.
    lines = b"".join(map(encode_jsonl_line, history.ops))
    path.write_bytes(re.sub(rb'"k(\d+)\.(\d+)"', rb"1\g<1>000\g<2>", lines))
    for _ in range(2):
        start = time.perf_counter()
        with gc_paused():  # Garbage collection would dominate the decoding time.
            msgspec.json.Decoder(Op).decode_lines(path.read_bytes())
            decode_end = time.perf_counter()
        verdict = TransactionChecker().check(load(path), UnlimitedBudget()).verdict
        elapsed_s = time.perf_counter() - decode_end
    slowdown = elapsed_s / (decode_end - start)
    print(
        f"{txn_count} transactions from a file: {elapsed_s:.2f} s, {verdict}, {slowdown:.1f} "
        "times the decoding time"
    )
    shutil.rmtree(path.parent)


def main(txn_counts: list[int]) -> None:
    """Print one line per case and history size."""
    for count in txn_counts:
        measure_from_file(count)
        for name, store_class, profile in CASES:
            history = transactional_database.generate_history(store_class, 1, count, profile)
            start = time.perf_counter()
            result = TransactionChecker().check(history, UnlimitedBudget())
            elapsed_s = time.perf_counter() - start
            data = result.data
            print(
                f"{count} transactions, {name}: {elapsed_s:.2f} s, {data['statement']} "
                f"({data['keys']} keys; {data['names'] or 'no anomaly'})",
                flush=True,
            )


if __name__ == "__main__":
    main([int(word) for word in sys.argv[1:]] or [10_000, 100_000])
