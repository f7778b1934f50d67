"""The kinds of plan name classes that exist, and apply only to the plans that need them."""

from __future__ import annotations

import pytest
from msgspec.structs import asdict

from weaklink.apps.plan_sections import APPLICATION_KIND, STARTED_SERVICES_KIND, SWEEP_SESSION_KIND
from weaklink.harness.build.assembler import RunAssembler
from weaklink.harness.build.workload_builder import WorkloadBuilder
from weaklink.harness.interactive.cluster import Cluster
from weaklink.harness.interactive.session import ClusterSession
from weaklink.harness.plan.kind import STANDARD_KIND, PlanKind, load_class
from weaklink.harness.plan.parser import PlanDraft
from weaklink.harness.report.extensions import ReportExtension
from weaklink.harness.run.smoke import SmokeChecker
from weaklink.harness.search.fuzz_support import FuzzSupport

STANDARD_CLASSES = {
    "workload_builder": WorkloadBuilder,
    "run_assembler": RunAssembler,
    "smoke_checker": SmokeChecker,
    "report_extension": ReportExtension,
    "fuzz_support": FuzzSupport,
    "cluster": Cluster,
    "cluster_session": ClusterSession,
}


@pytest.mark.parametrize("kind", [APPLICATION_KIND, SWEEP_SESSION_KIND, STARTED_SERVICES_KIND])
def test_each_field_names_a_subclass_of_its_standard_class(kind: PlanKind) -> None:
    for field, import_path in asdict(kind).items():
        if import_path is not None:
            assert load_class(import_path, STANDARD_CLASSES[field]) is not STANDARD_CLASSES[field]


@pytest.mark.parametrize(
    ("system", "kind"), [("zookeeper", STANDARD_KIND), ("postgres", STARTED_SERVICES_KIND)]
)
def test_started_system_gets_request_faults_unless_it_is_bundled(
    system: str, kind: PlanKind
) -> None:
    draft = PlanDraft({"system": system}, ())
    draft.keep_only_system()
    assert draft.parse().require_valid().kind == kind
