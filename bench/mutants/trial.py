"""Fuzz one bundled system until a run fails, and print that run as JSON.

Each checkout runs its own copy of this script, so that two versions of the search can be compared.
It reads a `TrialRequest` from standard input. It prints nothing if no run fails.
"""

from __future__ import annotations

import resource
import sys
import time
from importlib.machinery import SourceFileLoader
from pathlib import Path
from traceback import walk_tb
from types import CodeType

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.interpreter import tune_interpreter

MAX_MEMORY_BYTES = 4 << 30  # A mutant may allocate in an endless loop.


class TrialRequest(Struct, frozen=True):
    """A search for one bug.

    Attributes:
        system: The name of a bundled system.
        seed: The seed of the first run.
        max_runs: The number of runs after which the search ends.
        max_cpu_s: The CPU time after which the kernel kills the process.
        bug: The name of a seeded bug to enable, or "".
        sources: The source code that replaces each module, by the module's name.
        fault_free_plan: If set, run this bundled plan without its faults instead of fuzzing.
        allows_unknown: Whether the search continues after a run with an unknown verdict.
    """

    system: str
    seed: int = 0
    max_runs: int = 1_000_000
    max_cpu_s: int = 30
    bug: str = ""
    sources: dict[str, str] = {}
    fault_free_plan: str = ""
    allows_unknown: bool = True


class Detection(Struct, frozen=True):
    """The first failed run of a search. `cpu_s` includes the start-up of the process."""

    seed: int
    runs: int
    cpu_s: float
    signature: str


def _replace_sources(sources: dict[str, str]) -> None:
    assert sources.keys().isdisjoint(sys.modules), "the original module was already imported"
    get_original_code = SourceFileLoader.get_code

    def get_code(self: SourceFileLoader, fullname: str) -> CodeType | None:
        if fullname in sources:
            return compile(sources[fullname], self.path, "exec")
        return get_original_code(self, fullname)

    SourceFileLoader.get_code = get_code  # type: ignore[assignment, method-assign]


def _is_raised_in_system(error: Exception) -> bool:
    modules = (frame.f_globals.get("__name__", "") for frame, _ in walk_tb(error.__traceback__))
    return any(module.startswith("weaklink.systems.") for module in modules)


def _search(request: TrialRequest) -> Detection | None:
    # These import the system, whose source must be replaced first.
    from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN
    from weaklink.harness.build.build import load_plan
    from weaklink.harness.plan import lookup
    from weaklink.harness.run.options import RunOptions
    from weaklink.harness.run.run_plan import run_plan
    from weaklink.harness.search.random_plans import generate_plan, select_base_plans

    seeds = range(request.seed, request.seed + request.max_runs)
    if request.fault_free_plan:
        base = load_plan(lookup.find_bundled_plan(request.fault_free_plan))
        plans = iter([replace(base, nemesis=())])
        passing = {EXIT_OK}
    else:
        paths = lookup.find_plans_for_system(request.system, [Path("plans")])
        bases = select_base_plans([load_plan(path) for path in paths])
        plans = (generate_plan(bases, seed) for seed in seeds)
        passing = {EXIT_OK, EXIT_UNKNOWN} if request.allows_unknown else {EXIT_OK}
    bug = {"bug": request.bug} if request.bug else {}
    for runs, plan in enumerate(plans, 1):
        system = replace(plan.system, options={**plan.system.options, **bug})
        try:
            result = run_plan(replace(plan, system=system), RunOptions(findings_only=True))
        except Exception as error:  # `fuzz` reports such a run as an error.
            if not _is_raised_in_system(error):
                raise
            return Detection(plan.seed, runs, round(time.process_time(), 2), repr(error))
        if result.exit_code not in passing:
            return Detection(plan.seed, runs, round(time.process_time(), 2), result.signature)
    return None


def main() -> None:
    """Serve the request on standard input."""
    request = msgspec.json.decode(sys.stdin.buffer.read(), type=TrialRequest)
    resource.setrlimit(resource.RLIMIT_CPU, (request.max_cpu_s, request.max_cpu_s))
    resource.setrlimit(resource.RLIMIT_AS, (MAX_MEMORY_BYTES, MAX_MEMORY_BYTES))
    tune_interpreter()
    sys.path.append(str(Path.cwd()))  # For the seeded bugs of the checkout.
    _replace_sources(request.sources)
    if detection := _search(request):
        sys.stdout.buffer.write(msgspec.json.encode(detection))


if __name__ == "__main__":
    main()
