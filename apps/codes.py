"""The stable codes that only this package reports. docs/reference/codes.md describes each of them.

Every plan is parsed with these codes, so this module must be quick to import.
"""

from __future__ import annotations

from enum import StrEnum

from weaklink.checker.proof.findings import BaseFindingCode
from weaklink.harness.base.package_codes import PackageCodes


class AppFindingCode(BaseFindingCode):
    """Identifies a finding of an application's checks, like the harness's `FindingCode`."""

    # Recovery and sweeps
    RECOVERED_PARTLY = "recovered-partly"
    HANG_WITHOUT_LIMIT = "hang-without-limit"
    EFFECTS_DIFFER = "effects-differ", "request", "outcome"
    SCENARIO_NOT_RECOVERED = "scenario-not-recovered", "request"
    CASE_NOT_COMPLETED = "case-not-completed"

    # Properties and operations
    PROPERTY_ITEMS_MISSING = "property-items-missing"
    PROPERTY_ITEMS_DUPLICATED = "property-items-duplicated"
    PROPERTY_REJECTED_APPLIED = "property-rejected-applied"
    PROPERTY_ITEMS_INVENTED = "property-items-invented"
    PROPERTY_NOT_EMPTY = "property-not-empty"
    PROPERTY_EMPTY = "property-empty"
    PROPERTY_WRONG_VALUE = "property-wrong-value", "found"
    PROPERTY_WRONG_COUNT = "property-wrong-count"
    PROPERTY_FUNCTION_FAILED = "property-function-failed", "message"
    OPERATION_ASSERTION_FAILED = "operation-assertion-failed", "operation"
    OPERATION_EXCEPTION_UNEXPLAINED = "operation-exception-unexplained"
    OPERATION_NOT_SERVED = "operation-not-served", "operation"
    OPERATION_RESPONSE_UNCLASSIFIED = "operation-response-unclassified", "operation"
    OPERATION_SHAPE_MISMATCH = "operation-shape-mismatch", "operation"
    OPERATION_ASSERTION_UNDECIDED = "operation-assertion-undecided", "operation"
    OPERATION_FOUND_NOTHING = "operation-found-nothing", "operation"
    PROPERTY_QUERY_FAILED = "property-query-failed"
    PROPERTY_NOT_EVALUATED = "property-not-evaluated"
    PROPERTY_AMBIGUOUS_RESULT = "property-ambiguous-result"
    PROPERTY_SHAPE_MISMATCH = "property-shape-mismatch"
    PROPERTY_NO_BASELINE = "property-no-baseline"
    PROPERTY_NOTHING_COMPARED = "property-nothing-compared"
    PROPERTY_STILL_CONVERGING = "property-still-converging"


class AppGapCode(StrEnum):
    """Identifies a kind of gap, like the harness's `GapCode`."""

    # Runs
    EXPECT_NOT_EVALUATED = "expect-not-evaluated"
    STUB_ROUTE_MISSING = "stub-route-missing"
    STUB_REQUEST_INVALID = "stub-request-invalid"
    STUB_NOT_CALLED = "stub-not-called"
    ERRORS_NOT_STOPPED = "errors-not-stopped"
    BROKEN_CONNECTION_KEPT = "broken-connection-kept"

    # Campaigns
    STEPS_NOT_RECORDED = "steps-not-recorded"

    # Sweeps
    CASES_NOT_RUN = "cases-not-run"
    NO_FAULT_INJECTED = "no-fault-injected"
    WRITE_NOT_REACHED = "write-not-reached"
    COMMITS_NOT_SEPARATED = "commits-not-separated"
    CALL_BLOCKED = "call-blocked"
    TRAFFIC_NOT_INTERCEPTED = "traffic-not-intercepted"
    TRAFFIC_NOT_OBSERVED = "traffic-not-observed"
    REQUESTS_NOT_DISTINGUISHED = "requests-not-distinguished"
    STORE_NOT_OBSERVED = "store-not-observed"
    NO_OBSERVED_EFFECTS = "no-observed-effects"
    EFFECTS_MASKED = "effects-masked"
    REQUEST_NOT_SWEPT = "request-not-swept"
    SERVICE_NOT_SWEPT = "service-not-swept"
    RACE_WITH_ONE_CLIENT = "race-with-one-client"


class AppErrorCode(StrEnum):
    """Identifies a kind of error, like the harness's `ErrorCode`."""

    WORKLOAD_CODE_ERROR = "workload-code-error"
    CHECKPOINT_UNAVAILABLE = "checkpoint-unavailable"
    STORE_UNAVAILABLE = "store-unavailable"
    ENGINE_UNAVAILABLE = "engine-unavailable"
    ENGINE_REQUEST_FAILED = "engine-request-failed"
    SIMULATION_UNSUPPORTED = "simulation-unsupported"
    SIMULATION_DEADLOCK = "simulation-deadlock"
    SIMULATION_STALLED = "simulation-stalled"
    SIMULATION_WAIT_TIMEOUT = "simulation-wait-timeout"


class AppNoteCode(StrEnum):
    """Identifies a kind of note, like the harness's `NoteCode`."""

    VARIABLE_IGNORED = "variable-ignored"
    NATIVE_THREADS = "native-threads"
    HARDWARE_RANDOMNESS = "hardware-randomness"
    RANDOM_ADDRESSES = "random-addresses"
    UNSTABLE_PATHS = "unstable-paths"
    PARTIAL_SIMULATION = "partial-simulation"
    SIMULATED_PROCESS_WARNING = "simulated-process-warning"
    SCHEDULE_SEARCH = "schedule-search"
    SCHEDULE_DELAY = "schedule-delay"
    WRITTEN_OUTSIDE_DATA = "written-outside-data"
    PACKAGES_COMPILED = "packages-compiled"
    BREAKPOINT_NOT_REACHED = "breakpoint-not-reached"


_EXPECTATION_MISFIT = "The property's expectation does not fit the result of its query."

CODES = PackageCodes(
    findings=tuple(AppFindingCode),
    errors=tuple(AppErrorCode),
    gaps=tuple(AppGapCode),
    smoke_gaps=(AppGapCode.STUB_ROUTE_MISSING, AppGapCode.STUB_REQUEST_INVALID),
    expected_of_random_plans=(AppFindingCode.PROPERTY_NOTHING_COMPARED, AppGapCode.STUB_NOT_CALLED),
    nondeterminism_notes=(
        AppNoteCode.NATIVE_THREADS,
        AppNoteCode.HARDWARE_RANDOMNESS,
        AppNoteCode.RANDOM_ADDRESSES,
        AppNoteCode.UNSTABLE_PATHS,
        AppNoteCode.PARTIAL_SIMULATION,
        AppNoteCode.SIMULATED_PROCESS_WARNING,
        AppNoteCode.PACKAGES_COMPILED,
    ),
    plan_mistakes={
        AppErrorCode.WORKLOAD_CODE_ERROR: (
            "The workload or a property has a bug in its Python code."
        ),
        AppFindingCode.PROPERTY_SHAPE_MISMATCH: _EXPECTATION_MISFIT,
        AppFindingCode.PROPERTY_AMBIGUOUS_RESULT: _EXPECTATION_MISFIT,
    },
)
