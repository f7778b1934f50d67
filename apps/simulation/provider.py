"""Register the driver `process-sim`. The plan schema needs this module, but not the simulator."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from queue import SimpleQueue

from weaklink import workloads
from weaklink.apps.codes import AppNoteCode
from weaklink.apps.plan_sections import get_session, has_python_code
from weaklink.apps.simulation.options import ProcessSimOptions
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.build.driver_providers import DriverProvider
from weaklink.harness.interactive.protocol import (
    ClusterSetup,
    SessionInput,
    SessionOutput,
    SupportsClusterSessions,
)
from weaklink.harness.interfaces.driver import Driver, select_driver
from weaklink.harness.interfaces.driver_kind import DriverKind, DriverMode
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import Plan
from weaklink.nemesis.faults import REGISTRY as FAULTS

# The simulated controller preloads these for a plan with Python code.
PYTHON_WORKLOAD_MODULES = (
    "weaklink.apps.services.workload.generator",
    "weaklink.apps.services.workload.users.loader",
    "weaklink.apps.services.workload.users.runtime",
    "httpcore",
)


class ProcessSimProvider(DriverProvider, SupportsClusterSessions):
    """Provides the process simulator for runs, and for `weaklink.start`."""

    options = ProcessSimOptions

    def check_options(self, plan: Plan, system: System) -> Iterator[OptionError]:
        if select_driver(DriverMode.SIM, system) is DriverKind.PROCESS_SIM:
            return
        for key in sorted(plan.driver_options.keys() & {"schedule_depth", "schedule_choices"}):
            message = "this option applies only to simulated programs"
            yield OptionError(("driver_options", key), message, OptionCode.UNSUPPORTED)

    def create_driver(self, plan: Plan) -> Driver:
        from weaklink.apps.simulation.driver import ProcessSimDriver

        return ProcessSimDriver(plan, _list_controller_modules(plan))

    def prepare_replay(self, causes: Collection[str]) -> None:
        from weaklink.apps.simulation import fork_server

        if AppNoteCode.RANDOM_ADDRESSES in causes:
            fork_server.close_all()  # Their children would have the addresses of the first run.

    def serve_cluster(
        self,
        setup: ClusterSetup,
        inbox: SimpleQueue[SessionInput],
        send: Callable[[SessionOutput], None],
    ) -> None:
        from weaklink.apps.simulation.cluster import simulate_cluster

        simulate_cluster(setup, inbox, send)


def _list_controller_modules(plan: Plan) -> list[str]:
    """Return the modules of components that the simulated controller should preload.

    All faults are included, so that plans with different faults can share one fork server.
    """
    factories = list(FAULTS.import_paths.values())
    workload_paths = workloads.REGISTRY.import_paths
    if plan.workload.name in workload_paths:
        factories.append(workload_paths[plan.workload.name])
    modules = list(dict.fromkeys(factory.partition(":")[0] for factory in factories))
    if has_python_code(plan):
        modules += PYTHON_WORKLOAD_MODULES
    if get_session(plan):
        modules.append("weaklink.apps.sweep.assembler")
    return modules


PROVIDER = ProcessSimProvider()
