"""Queues, stacks and lists in which values repeat: the checker beside a plain depth-first search.

python bench/repeated.py                 # 300 operations, 8 clients, 2 % unanswered
python bench/repeated.py --ops 1000 --clients 4 --seeds 20

Every second history has a changed answer. The plain search gets as much time as the checker took.
Times are processor time, without explanations.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path
from random import Random
from statistics import median
from time import process_time
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests/checker"))

from repeats import FS, history, plain

from weaklink import MODELS, check
from weaklink.checker.encode.encode import encode
from weaklink.harness.gc_paused import gc_paused
from weaklink.harness.history import History


def main() -> None:
    """Print a line for each model and number of distinct values."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--models", nargs="+", default=list(FS))
    parser.add_argument("--values", nargs="+", type=int, default=[1, 2, 5, 60])
    parser.add_argument("--ops", type=int, default=300)
    parser.add_argument("--clients", type=int, default=8)
    parser.add_argument("--seeds", type=int, default=10)
    parser.add_argument("--cap", type=float, default=2.0, help="seconds for each search")
    options = parser.parse_args()
    for name in options.models:
        for values in options.values:
            print(f"{name:<15}{values:>3} values: {_compared(name, values, options)}", flush=True)


def _compared(name: str, values: int, options: argparse.Namespace) -> str:
    verdicts, times, sooner, missed = [], [], 0, []
    for seed in range(options.seeds):
        rng = Random(f"{name}/{values}/{seed}")
        drawn = history(rng, name, options.ops, options.clients, values, spoiled=seed % 2 == 1)
        begun = process_time()
        verdict = check(drawn, name, time_limit=options.cap, explain=False).verdict
        times.append(process_time() - begun)
        verdicts.append(verdict)
        theirs = _plainly(MODELS[name](), drawn, min(times[-1], options.cap))
        if theirs != "unknown":
            assert verdict in (theirs, "unknown"), f"seed {seed}: {verdict}, but it is {theirs}"
            sooner += 1
            missed += [seed] * (verdict == "unknown")
    counts = ", ".join(f"{verdicts.count(v)} {v}" for v in ("valid", "invalid", "unknown"))
    took = f"median {median(times):.2f} s, most {max(times):.2f} s"
    return f"{counts}; {took}; plain was sooner in {sooner}, alone in {missed or 'none'}"


def _plainly(model: Any, drawn: History, seconds: float) -> str:
    end = process_time() + seconds
    with gc_paused():
        for step, valid in enumerate(plain(model, encode(drawn, model, "key").tasks[0])):
            if valid is not None:
                return "valid" if valid else "invalid"
            if step % 256 == 0 and process_time() > end:
                break
    return "unknown"


if __name__ == "__main__":
    main()
