"""Run a plan in a subprocess when the current process is not suitable."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.build.assembler import create_assembler
from weaklink.harness.build.build import build_plan
from weaklink.harness.build.libraries import prepare_kernel
from weaklink.harness.build.packages import RunPackages
from weaklink.harness.build.plan_builder import BuiltPlan, as_plan
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.plan.schema import Plan
from weaklink.harness.run.timeout import run_timeout

R = TypeVar("R")


def run_in_user_namespace(fn: Callable[[Plan | BuiltPlan], R], runnable: Plan | BuiltPlan) -> R:
    """Return `fn(runnable)`, computed in a subprocess if the plan needs a Linux user namespace.

    A live run without root needs a user namespace to create network namespaces for its nodes.
    A run whose clients need a certain version of a library gets a subprocess too, because this
    process could not unload it. Exceptions from `fn` propagate.

    Raises:
        InfrastructureError: If the subprocess crashes or times out.
    """
    plan = as_plan(runnable)
    # Another process cannot import such a system.
    is_defined_in_main = plan.system.name.startswith("__main__:")
    if plan.driver.is_simulated or is_defined_in_main:
        return fn(runnable)

    built = runnable if isinstance(runnable, BuiltPlan) else build_plan(plan)
    packages = RunPackages(built.list_systems())
    # A download or a build must not count toward the subprocess's time limit.
    packages.install()
    prepare_kernel(plan.driver)
    needs_namespace = create_assembler(plan).needs_namespaces() and unshare.can_gain_capabilities()
    if needs_namespace or packages.pinned_libraries:
        return run_in_subprocess(fn, plan)
    return fn(built)


def run_in_subprocess(fn: Callable[[Plan], R], plan: Plan) -> R:
    """Return `fn(plan)`, computed in a subprocess. Exceptions from `fn` propagate.

    Raises:
        InfrastructureError: If the subprocess crashes or times out.
    """
    from weaklink.harness.executors.process_pool import imap_unordered

    ((_, _, result),) = imap_unordered(fn, [plan], 1, run_timeout)
    if isinstance(result, InfrastructureError):
        raise result
    return result
