# The names in `registrations.PUBLIC_NAMES`, for type checkers.

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from weaklink.apps.cluster.client import ServiceCluster as ServiceCluster
from weaklink.apps.services.workload.users.api import (
    Indeterminate as Indeterminate,
    Rejected as Rejected,
    User as User,
    always as always,
    eventually as eventually,
    operation as operation,
)
from weaklink.apps.services.workload.users.json_values import OperationRecord as OperationRecord
from weaklink.apps.services.workload.users.property_run import PropertyRun as PropertyRun
from weaklink.apps.simulation.api import simulation as simulation
from weaklink.apps.sweep.api import sweep as sweep
from weaklink.apps.sweep.events import (
    CaseFinished as CaseFinished,
    FindingsConfirmed as FindingsConfirmed,
    StepsRecorded as StepsRecorded,
    SweepProgress as SweepProgress,
)
from weaklink.apps.sweep.report.sweep_report import CaseReport as CaseReport
from weaklink.apps.sweep.result import SweepResult as SweepResult

# The harness's function, which returns this package's subclass for programs and databases.
def start(
    plan: str | Path | Mapping[str, Any], *overrides: str, disk_faults: bool = False
) -> ServiceCluster: ...
