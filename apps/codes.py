"""The stable codes that only this package reports. apps/docs/reference/codes.md describes them.

Every plan is parsed with these codes, so this module must be quick to import.
"""

from __future__ import annotations

from enum import StrEnum

from weaklink.checker.proof.rules import BaseFindingCode, Rule
from weaklink.harness.base.package_codes import PackageCodes


class AppFindingCode(BaseFindingCode):
    """Identifies a finding of an application's checks, like the harness's `FindingCode`."""

    # Recovery and sweeps
    RECOVERED_PARTLY = Rule(
        "recovered-partly",
        meaning="Errors that began with a fault continued after the plan's `recovery_time`.",
        label="lasting errors",
    )
    HANG_WITHOUT_LIMIT = Rule(
        "hang-without-limit",
        meaning=(
            "The system had not resumed work after a [lasting fault](sweep.md#lasting-faults), but "
            "may only be waiting for a long timeout. Set `recovery_time`, or the property's "
            "`within`, to get a verdict."
        ),
    )
    EFFECTS_DIFFER = Rule(
        "effects-differ",
        identifying_fields=("request", "outcome"),
        meaning=(
            "A fault made a request have [other effects](effects.md#outcomes) than it normally has."
        ),
    )
    SCENARIO_NOT_RECOVERED = Rule(
        "scenario-not-recovered",
        identifying_fields=("request",),
        meaning=(
            "After a [sweep](sweep.md) injected a fault, its retry or its later test requests did "
            "not succeed within the plan's `recovery_time`."
        ),
    )
    CASE_NOT_COMPLETED = Rule(
        "case-not-completed",
        meaning="A sweep could not inject a fault, or could not observe its result.",
    )

    # Properties
    PROPERTY_ITEMS_MISSING = Rule(
        "property-items-missing",
        meaning="The query result lacks the value of an acknowledged operation.",
    )
    PROPERTY_ITEMS_DUPLICATED = Rule(
        "property-items-duplicated",
        meaning="The query result contains the value of an operation more often than it was sent.",
    )
    PROPERTY_REJECTED_APPLIED = Rule(
        "property-rejected-applied",
        meaning="The query result contains a value that only rejected operations sent.",
    )
    PROPERTY_ITEMS_INVENTED = Rule(
        "property-items-invented",
        meaning="The query result contains values that no operation sent.",
    )
    PROPERTY_NOT_EMPTY = Rule(
        "property-not-empty",
        meaning="The query result should be empty, but is not.",
    )
    PROPERTY_EMPTY = Rule(
        "property-empty",
        meaning="The query result should not be empty, but is.",
    )
    PROPERTY_WRONG_VALUE = Rule(
        "property-wrong-value",
        identifying_fields=("found",),
        meaning="The query result is not the expected value. Text results are normalized.",
    )
    PROPERTY_WRONG_COUNT = Rule(
        "property-wrong-count",
        meaning="The query result does not match the number of operations.",
    )
    PROPERTY_FUNCTION_FAILED = Rule(
        "property-function-failed",
        identifying_fields=("message",),
        meaning=(
            "An `assert` statement failed in a [Python property](python-workloads.md#properties)."
        ),
    )
    OPERATION_ASSERTION_FAILED = Rule(
        "operation-assertion-failed",
        identifying_fields=("operation",),
        meaning=(
            "An `assert` statement failed in a [Python operation](python-workloads.md#outcomes), "
            "or an [`expect`](operations.md#checking-a-response) was false."
        ),
        label="assertion failed",
    )
    OPERATION_EXCEPTION_UNEXPLAINED = Rule(
        "operation-exception-unexplained",
        meaning=(
            "A Python operation raised an exception, although the system answered its requests "
            "normally."
        ),
    )
    OPERATION_NOT_SERVED = Rule(
        "operation-not-served",
        identifying_fields=("operation",),
        meaning=(
            "A request got an error such as a timeout or HTTP 500, and [no fault or other known "
            "cause explains it](operations.md#outcomes-of-operations)."
        ),
    )
    OPERATION_RESPONSE_UNCLASSIFIED = Rule(
        "operation-response-unclassified",
        identifying_fields=("operation",),
        meaning=(
            "The plan does not say whether a response means success or failure. This code is also "
            "used if an operation [has only been rejected since a "
            "fault](checkers.md#new-errors-after-a-fault)."
        ),
    )
    OPERATION_SHAPE_MISMATCH = Rule(
        "operation-shape-mismatch",
        identifying_fields=("operation",),
        meaning=(
            "A response cannot be compared with the request's "
            "[`expect`](operations.md#checking-a-response)."
        ),
    )
    OPERATION_ASSERTION_UNDECIDED = Rule(
        "operation-assertion-undecided",
        identifying_fields=("operation",),
        meaning=(
            "A Python operation continued after a request had failed, and then an assertion was "
            "false. The failed request may be the cause, so this does not prove a bug."
        ),
    )
    OPERATION_FOUND_NOTHING = Rule(
        "operation-found-nothing",
        identifying_fields=("operation",),
        meaning=(
            "An operation did not find a record that an earlier operation had created, or the "
            "record that its assertion was meant to check."
        ),
    )
    PROPERTY_QUERY_FAILED = Rule(
        "property-query-failed",
        meaning=(
            "A property's [query failed](properties.md#failed-queries) when no fault explains the "
            "failure, or kept failing at the end of the run."
        ),
    )
    PROPERTY_NOT_EVALUATED = Rule(
        "property-not-evaluated",
        meaning="The property was never evaluated, or the run ended before its last evaluation.",
    )
    PROPERTY_AMBIGUOUS_RESULT = Rule(
        "property-ambiguous-result",
        meaning=(
            "A result may be an error, [an absent record](properties.md#lookups) or [only one "
            "page](operations.md#responses-to-queries), and the plan does not say which."
        ),
    )
    PROPERTY_SHAPE_MISMATCH = Rule(
        "property-shape-mismatch",
        meaning=(
            "The query result [cannot be compared](properties.md#shape-errors) with the "
            "expectation."
        ),
    )
    PROPERTY_NO_BASELINE = Rule(
        "property-no-baseline",
        meaning=(
            "The query found more data than the operations explain. The data may predate the "
            "workload, but the query that would have shown this failed."
        ),
    )
    PROPERTY_NOTHING_COMPARED = Rule(
        "property-nothing-compared",
        meaning=(
            "The property never compared an operation's value with a query result, so it tested "
            "nothing."
        ),
    )
    PROPERTY_STILL_CONVERGING = Rule(
        "property-still-converging",
        meaning="The result was still improving at the [time limit](properties.md#time).",
    )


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
