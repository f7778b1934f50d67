"""Decide how long a run waits for late work, and how long it watches for late repetitions.

Retries and redeliveries often come after a minute or more. A simulation can afford to wait for
them. A live run cannot, so its result says how long it watched.

Any fault may destroy a reply, and no traffic proves that the last repetition has happened: a queue
can redeliver a job whose request was already retried. A simulation with faults therefore watches
for the whole period, whatever the services send.
"""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.apps.codes import AppFindingCode
from weaklink.apps.services.properties.assessment import Assessment, AssessmentStatus
from weaklink.apps.services.properties.syntax import (
    LIVE_SETTLE,
    Property,
    PropertyKind,
    QueryProperty,
)
from weaklink.apps.services.stubs.query import StubQuery
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.interfaces.service_check import SIMULATED_MAX_DELAY

# A delay that has doubled throughout a fault of 35 s ends within this time after it.
LIVE_LASTING_FAULT_WATCH = 60 * SECOND
SIMULATED_SETTLE = 30 * SECOND
SIMULATED_SETTLE_AFTER_FAULTS = 120 * SECOND
_SURPLUS_CODES = (
    AppFindingCode.PROPERTY_ITEMS_DUPLICATED,
    AppFindingCode.PROPERTY_ITEMS_INVENTED,
    AppFindingCode.PROPERTY_REJECTED_APPLIED,
)


def apply_default_periods(
    prop: Property,
    plan_settle: Nanos | None,
    *,
    is_simulated: bool,
    has_faults: bool,
    has_lasting_faults: bool = False,
) -> Property:
    """Return a property with the run's defaults for the periods that it does not set.

    Args:
        prop: A YAML or Python property.
        plan_settle: The plan's top-level `settle` in nanoseconds, or None if it sets none.
        is_simulated: Whether the run is simulated.
        has_faults: Whether the plan injects faults.
        has_lasting_faults: Whether one of them may cause a long backoff or timeout.
    """
    is_eventual = prop.kind is PropertyKind.EVENTUALLY
    if is_simulated and is_eventual and not prop.sets_within:
        prop = replace(prop, max_delay=SIMULATED_MAX_DELAY)
    elif has_lasting_faults and is_eventual and not prop.sets_within:
        prop = replace(prop, max_delay=LIVE_LASTING_FAULT_WATCH)
    if prop.sets_settle:
        return prop
    if plan_settle is not None:
        return replace(prop, settle=plan_settle)
    if not (is_eventual or has_faults):
        return replace(prop, settle=0)
    simulated = SIMULATED_SETTLE_AFTER_FAULTS if has_faults else SIMULATED_SETTLE
    return replace(prop, settle=simulated if is_simulated else LIVE_SETTLE)


def may_be_late(prop: Property, assessment: Assessment) -> bool:
    """Return whether more time could correct an evaluation that does not hold.

    A service can still remove a surplus row, but it cannot take back a call to a stub.
    """
    result = assessment.resolve(is_shape_known=True)
    reads_stub = isinstance(prop, QueryProperty) and isinstance(prop.query, StubQuery)
    is_permanent = reads_stub and result.code in _SURPLUS_CODES
    if result.status is AssessmentStatus.UNDECIDED:  # A 404 or a KeyError may mean "not yet".
        return result.code is AppFindingCode.PROPERTY_QUERY_FAILED
    return result.status is AssessmentStatus.WRONG and not is_permanent


def may_be_waiting(prop: Property, assessment: Assessment) -> bool:
    """Return whether a backoff or timeout that outlasts a live watch could explain a result."""
    return 0 < prop.max_delay < SIMULATED_MAX_DELAY and assessment.code not in _SURPLUS_CODES


def progress_timeout(prop: Property, assessment: Assessment) -> Nanos:
    """Return how long an `eventually` property may stay at this result, in nanoseconds."""
    return max(prop.within, prop.max_delay) if may_be_late(prop, assessment) else prop.within
