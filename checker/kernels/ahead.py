"""Compiles the kernels of registers in a process beside the one that needs the first of them.

So a first use takes two thirds of the time, where there are two processors. Who needs a kernel that
another process compiles waits for it (checker/kernels/compiled.py).
"""

from __future__ import annotations

from weaklink.checker.decide.decide import laid_out
from weaklink.checker.encode.tasks import FOREVER, Tasks
from weaklink.checker.encode.values import prepare
from weaklink.checker.kernels.dive import Dive
from weaklink.checker.kernels.refused import KernelPrefixes
from weaklink.checker.kernels.run import ALL, Walk, key_of
from weaklink.checker.kernels.walk import CUT
from weaklink.checker.model import UNKNOWN
from weaklink.checker.models.register import CasRegister


def main() -> None:
    """Have each compiled by asking it something small, those first that take longest."""
    model = CasRegister()
    classes = [("write", 1, None), ("refused", (2, 3), UNKNOWN), ("read", None, 1)]
    tasks = Tasks([0, 2, 4], [1, 3, 5], [0, 1, 2], [0, 2, 4], classes)
    steps = laid_out(model, tasks)
    assert steps is not None
    key = key_of(steps)
    Walk(key).run(ALL, steps.last, ALL, CUT, ALL)
    values = prepare(model, tasks)
    assert values is not None
    KernelPrefixes(values).violated(FOREVER - 1)
    Dive(key).go()
