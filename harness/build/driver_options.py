"""The type and the validation of a plan's `driver_options`.

`--driver` switches a plan between drivers, so a plan may set options of all of them. Each driver
reads only those that belong to it.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterable, Iterator
from functools import cache
from typing import Any, get_type_hints

from msgspec import UNSET, UnsetType

from weaklink.harness.base.options import (
    OptionCode,
    OptionError,
    OptionErrors,
    Options,
    convert_options,
)
from weaklink.harness.build.driver_providers import DRIVER_PROVIDERS, DriverProvider
from weaklink.harness.drivers.live.options import DiskBackend, LiveOptions, NetworkBackend
from weaklink.harness.drivers.sim.options import SimOptions
from weaklink.harness.drivers.vm.options import VmOptions
from weaklink.harness.interfaces.bandwidth import BandwidthOptions
from weaklink.harness.interfaces.driver import select_driver, select_options
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import StateMachineSystem, System, all_node_ids
from weaklink.harness.plan.schema import Plan


def _merge_structs(name: str, summary: str, structs: Iterable[type[Options]]) -> type[Options]:
    """Create an options struct that has all fields of `structs`, each unset by default.

    Its docstring is `summary`, followed by the descriptions of the fields.
    """
    annotations: dict[str, Any] = {}
    descriptions: list[str] = []
    for struct in structs:
        hints = get_type_hints(struct, include_extras=True)
        annotations |= {field: hints[field] | UnsetType for field in struct.__struct_fields__}
        docs = (base.__doc__ or "" for base in struct.__mro__[: struct.__mro__.index(Options)])
        descriptions += [inspect.cleandoc(doc).partition("Attributes:")[2] for doc in docs]
    namespace = {
        "__module__": __name__,
        "__doc__": f"{summary}\n\nAttributes:{''.join(descriptions)}",
        "__annotations__": annotations,
        **dict.fromkeys(annotations, UNSET),
    }
    return type(name, (Options,), namespace)


@cache
def build_options_struct(*providers: DriverProvider) -> type[Options]:
    """Return the type of `driver_options` for `sim`, `live`, and the drivers of `providers`."""
    return _merge_structs(
        "DriverOptions",
        "Options of the drivers. Each driver ignores those of the others.",
        (*(provider.options for provider in providers), SimOptions, LiveOptions, VmOptions),
    )


def _load_providers(plan: Plan) -> list[DriverProvider]:
    """Import the optional drivers, unless `sim` and `live` have all of the plan's options."""
    if plan.driver_options.keys() <= set(build_options_struct().__struct_fields__):
        return []
    return list(DRIVER_PROVIDERS.values())


def get_max_events(plan: Plan, system: System) -> int:
    """Return the plan's `max_events`, or 0 if it has none or its driver ignores that option."""
    is_applicable = select_driver(plan.driver, system) is DriverKind.SIM
    return select_options(SimOptions, plan.driver_options).max_events if is_applicable else 0


def limits_bandwidth(plan: Plan) -> bool:
    """Return whether a valid plan limits the bandwidth of its nodes or links."""
    return select_options(BandwidthOptions, plan.driver_options).is_limited


def check_driver_options(plan: Plan, system: System | None) -> Iterator[OptionError]:
    """Yield the errors in a plan's `driver_options`, whichever driver they belong to."""
    providers = _load_providers(plan)
    try:
        convert_options(build_options_struct(*providers), plan.driver_options)
    except OptionErrors as errors:
        yield from errors.with_path_prefix("driver_options").errors
        return
    live = select_options(LiveOptions, plan.driver_options)
    try:
        live.check_port_range(len(all_node_ids(system)) if system else plan.nodes)
    except OptionError as error:
        yield error
    if system is None:
        return
    for provider in providers:
        yield from provider.check_options(plan, system)
    yield from _check_bandwidth(plan, system, live)
    if live.strict_directories and (message := _explain_no_strict_directories(plan, system, live)):
        yield _unsupported_option_error("strict_directories", message)
    has_remote_programs = isinstance(system, ExternalSystem) and not isinstance(plan.hosts, str)
    if live.network_backend is NetworkBackend.PROXY and not system.capabilities.supports_relays:
        message = f"{system.name!r} cannot use proxies: use `nft`, or omit this option"
        yield _unsupported_option_error("network_backend", message)
    elif live.network_backend is NetworkBackend.PROXY and has_remote_programs:
        message = "the relays for programs work only on this machine: omit this option"
        yield _unsupported_option_error("network_backend", message)
    shares_address = plan.hosts == "local" and not isinstance(system, ExternalSystem)
    if live.network_backend is NetworkBackend.NFT and shares_address:
        message = "a packet filter cannot tell nodes on one address apart: set `hosts: namespaces`"
        yield _unsupported_option_error("network_backend", message)


def _explain_no_strict_directories(plan: Plan, system: System, live: LiveOptions) -> str:
    """Return why a power failure cannot undo changes to directories, or "" if it can."""
    if not isinstance(system, ExternalSystem):
        return f"this applies only to programs and databases, and {system.name!r} is neither"
    if plan.driver.is_simulated:
        return "a simulation cannot undo changes to directories: use `driver: live` or `vm`"
    if live.disk_backend is DiskBackend.SYSCALLS:
        return "the syscalls backend cannot undo changes to directories: use `disk_backend: fuse`"
    return ""


def _check_bandwidth(plan: Plan, system: System, live: LiveOptions) -> Iterator[OptionError]:
    """Yield an error if the plan limits a network that is neither simulated nor in one proxy."""
    limits = select_options(BandwidthOptions, plan.driver_options)
    if not limits.is_limited:
        return
    key = "bandwidth" if limits.bandwidth else "link_bandwidth"
    if not isinstance(system, StateMachineSystem):
        message = "only state machines, such as `raft` and `craq`, can have a limited bandwidth"
        yield _unsupported_option_error(key, message)
    elif not isinstance(plan.hosts, str):
        message = "SSH hosts have the bandwidth of their real network: omit this option or `hosts`"
        yield _unsupported_option_error(key, message)
    elif live.network_backend is NetworkBackend.NFT:
        message = "only the proxy can limit the bandwidth: omit `network_backend`"
        yield _unsupported_option_error(key, message)


def _unsupported_option_error(key: str, message: str) -> OptionError:
    return OptionError(("driver_options", key), message, OptionCode.UNSUPPORTED)
