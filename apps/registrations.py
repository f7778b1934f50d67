"""Everything that this package adds to the harness; see harness/base/extensions.py.

Every process of Weaklink loads this module, so it must import nothing.
"""

# Commands and the Python API

COMMANDS = {
    "init": "weaklink.apps.cli.definitions:init",
    "sweep": "weaklink.apps.cli.definitions:sweep",
}
EXTENDED_COMMANDS = {
    "accept": "weaklink.apps.cli.definitions:accept",
    "doctor": "weaklink.apps.cli.definitions:doctor",
    "replay": "weaklink.apps.cli.definitions:replay",
}
HELP_SECTIONS = {"applications": "weaklink.apps.cli.definitions:HELP_SECTION"}
HOST_FEATURES = {"simulation": "weaklink.apps.simulation.host_features:NATIVE_SIMULATION"}
PUBLIC_NAMES = {  # public_names.pyi repeats them for type checkers.
    "ServiceCluster": "weaklink.apps.cluster.client:ServiceCluster",
    "Indeterminate": "weaklink.apps.services.workload.users.api:Indeterminate",
    "Rejected": "weaklink.apps.services.workload.users.api:Rejected",
    "User": "weaklink.apps.services.workload.users.api:User",
    "always": "weaklink.apps.services.workload.users.api:always",
    "eventually": "weaklink.apps.services.workload.users.api:eventually",
    "operation": "weaklink.apps.services.workload.users.api:operation",
    "OperationRecord": "weaklink.apps.services.workload.users.json_values:OperationRecord",
    "PropertyRun": "weaklink.apps.services.workload.users.property_run:PropertyRun",
    "simulation": "weaklink.apps.simulation.api:simulation",
    "sweep": "weaklink.apps.sweep.api:sweep",
    "CaseFinished": "weaklink.apps.sweep.events:CaseFinished",
    "FindingsConfirmed": "weaklink.apps.sweep.events:FindingsConfirmed",
    "StepsRecorded": "weaklink.apps.sweep.events:StepsRecorded",
    "SweepProgress": "weaklink.apps.sweep.events:SweepProgress",
    "CaseReport": "weaklink.apps.sweep.report.sweep_report:CaseReport",
    "SweepResult": "weaklink.apps.sweep.result:SweepResult",
}


# Native code

KERNEL_MODULES = ("weaklink.apps.intercept.protocols.postgres_kernels",)

# Plans and their components

PLAN_SECTIONS = {
    "application": "weaklink.apps.plan_sections:ApplicationSection",
    "compose": "weaklink.apps.plan_sections:ComposeSection",
    "sweep": "weaklink.apps.plan_sections:SweepSection",
}
WORKLOADS = {
    "operations": "weaklink.apps.services.workload.generator:build_custom_workload",
    "command": "weaklink.apps.services.workload.command:build_command_workload",
}
FAULTS = {
    "http": "weaklink.apps.intercept.http_fault:http_fault",
    "step": "weaklink.apps.intercept.step_fault:step_fault",
}

# Drivers and back ends

EXTERNAL_SYSTEMS = {"compose": "weaklink.apps.compose.system:ComposeSystem"}
SYSTEM_TRAITS = {"compose": "weaklink.apps.compose.traits:COMPOSE_TRAITS"}
DRIVER_PROVIDERS = {"process-sim": "weaklink.apps.simulation.provider:PROVIDER"}

# Connections

CLUSTER_FACTORIES = {"application": "weaklink.apps.cluster.factory:create_application_cluster"}
AUXILIARY_SERVICES = {"stub": "weaklink.apps.services.stubs.options:StubService"}


# Results, reports and searches

PACKAGE_CODES = {"apps": "weaklink.apps.codes:CODES"}
FAILURE_SECTIONS = {
    "sweep_case": "weaklink.apps.sweep.report.extension:render_case_markdown",
    "sequence": "weaklink.apps.services.report.extension:render_sequence_markdown",
}
FAULT_VARIATIONS = {"http": "weaklink.apps.intercept.http_variation:HTTP_VARIATION"}
ACCEPTED_FILE_FORMATS = {"sweep": "weaklink.apps.sweep.acceptance:AcceptedFindings"}
PAGE_MARKS = {
    "step": "weaklink.apps.services.report.page_marks:mark_steps",
    "stub-call": "weaklink.apps.services.report.page_marks:mark_stub_calls",
    "http-fault": "weaklink.apps.services.report.page_marks:mark_affected_requests",
}
