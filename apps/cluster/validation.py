"""Check that a plan's hosts and system allow its stubs, steps and `http` faults."""

from __future__ import annotations

from collections.abc import Iterator

from weaklink.apps.intercept.steps import DISK
from weaklink.apps.services.stubs.calls import SupportsStubCalls
from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.build.external_validation import check_connection_fault, explain_no_relays
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.harness.plan.schema import Plan
from weaklink.nemesis.actions import CLIENTS
from weaklink.nemesis.catalog import HTTP, STEP
from weaklink.nemesis.validation.kinds import iter_known_faults


def check_stubs(plan: Plan, system: ExternalSystem) -> Iterator[OptionError]:
    """Yield an error if the controller cannot serve a plan's stubs."""
    stubs = [
        node
        for node in all_node_ids(system)
        if isinstance(system.service_of(node), SupportsStubCalls)
    ]
    if stubs and not isinstance(plan.hosts, str):
        message = f"the stub {system.service_of(stubs[0]).name} cannot run on a remote host"
        yield OptionError(("hosts",), message, OptionCode.UNSUPPORTED)


def check_steps(plan: Plan, system: ExternalSystem) -> Iterator[OptionError]:
    """Yield the errors of a plan that records steps or has `step` faults."""
    if problem := explain_no_relays(plan, system):
        message = f"in a live run, steps are observed by TCP relays, which {problem}"
        yield OptionError(("driver",), message, OptionCode.UNSUPPORTED)
    names = list(system.services or all_node_ids(system))
    for path, fault, fault_type in iter_known_faults(plan):
        if fault_type is not STEP:
            continue
        for key, special in (("sender", CLIENTS), ("receiver", DISK)):
            name = fault.options.get(key, special)
            if name not in (*names, special):
                message = f"there is no service {name!r}: {suggest_spelling(str(name), names)}"
                yield OptionError((*path, key), message, OptionCode.UNKNOWN_NAME)


def check_http_faults(plan: Plan, system: ExternalSystem) -> Iterator[OptionError]:
    """Yield an error for each `http` fault whose requests cannot be intercepted."""
    for path, _, fault_type in iter_known_faults(plan):
        if fault_type is HTTP:
            yield from check_connection_fault(path, plan, system)
