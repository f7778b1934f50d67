"""Recognize the faults after which a correct program may wait for a long backoff or timeout.

The rules are defined under "Lasting faults" in apps/docs/reference/sweep.md.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from msgspec.structs import asdict

from weaklink.apps.intercept.steps import StepEffect
from weaklink.apps.plan_sections import get_session
from weaklink.harness.plan.schema import Plan
from weaklink.nemesis.catalog import STEP


def _list_step_faults(plan: Plan) -> list[Mapping[str, Any]]:
    swept = session.faults if (session := get_session(plan)) else []
    planned = [fault.options for fault in plan.nemesis if fault.name == STEP.name]
    return [*planned, *map(asdict, swept)]


def has_lasting_faults(plan: Plan) -> bool:
    """Return whether a plan has a lasting effect, or an error that stays with its connection."""
    effects = [effect for effect in StepEffect if effect.is_lasting]
    faults = _list_step_faults(plan)
    return any(fault.get("effect") in effects for fault in faults) or has_connection_errors(plan)


def awaits_late_recovery(plan: Plan) -> bool:
    """Return whether clients wait longer than usual for a system that does not serve them.

    A simulation can afford that after any fault at a step, which may have left a lock to expire.
    """
    has_step_faults = any(fault.name == STEP.name for fault in plan.nemesis)
    return has_step_faults if plan.driver.is_simulated else has_lasting_faults(plan)


def has_connection_errors(plan: Plan) -> bool:
    """Return whether a plan injects an error that stays with its connection."""
    if not (faults := _list_step_faults(plan)):
        return False
    from weaklink.apps.intercept.protocols.decoder import ErrorScope
    from weaklink.apps.intercept.protocols.registry import DECODERS

    errors = [
        name
        for decoder in DECODERS
        for name, scope in decoder.errors.items()
        if scope is ErrorScope.CONNECTION
    ]
    return any(fault.get("error") in errors for fault in faults)
