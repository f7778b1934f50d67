"""The kind of a plan, which selects the classes that build, check, report and fuzz its runs."""

from __future__ import annotations

from importlib import import_module
from typing import TypeVar

from msgspec import Struct

T = TypeVar("T")


class PlanKind(Struct, frozen=True):
    """The subclasses that a plan needs in place of the harness's standard classes.

    Each field is a "module:name" reference, so that a subclass is imported only when it is used.
    None selects the standard class.

    Attributes:
        workload_builder: A `WorkloadBuilder`, which constructs the workload and the user's checks.
        run_assembler: A `RunAssembler`, which constructs the driver, generator and checkers.
        smoke_checker: A `SmokeChecker`, which assesses a smoke run.
        report_extension: A `ReportExtension`, which adds to a run's result and page.
        fuzz_support: A `FuzzSupport`, which tells the fuzzer which faults suit the plan.
        cluster: A `Cluster`, which `weaklink.start` returns.
        cluster_session: A `ClusterSession`, which serves the calls of that cluster.
    """

    workload_builder: str | None = None
    run_assembler: str | None = None
    smoke_checker: str | None = None
    report_extension: str | None = None
    fuzz_support: str | None = None
    cluster: str | None = None
    cluster_session: str | None = None


STANDARD_KIND = PlanKind()


def load_class(import_path: str | None, default: type[T]) -> type[T]:
    """Import the class that a field of `PlanKind` refers to, or return `default` for None.

    Raises:
        TypeError: If the class is not a subclass of `default`.
    """
    if import_path is None:
        return default
    module, _, name = import_path.partition(":")
    subclass: type[T] = getattr(import_module(module), name)
    if not issubclass(subclass, default):
        raise TypeError(f"{import_path} is not a subclass of {default.__name__}")
    return subclass
