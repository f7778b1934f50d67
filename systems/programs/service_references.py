"""Check what the programs among several services say about each other's addresses."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from weaklink.harness.base.options import OptionCode, OptionError, dump_options
from weaklink.harness.clients.request_rendering import PLACEHOLDER_PATTERN, check_placeholders
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.programs.dependencies import ServiceOptions, unknown_service_error
from weaklink.systems.programs.fixed_addresses import check_hostnames
from weaklink.systems.programs.node_lists import MEMBERS, PEERS, describe_service_nodes
from weaklink.systems.programs.placeholders import make_service_placeholders
from weaklink.systems.programs.service_options import ProgramService

_LAUNCH_KEYS = ("command", "bootstrap_command", "init", "files", "environment")


def check_service_references(
    services: Mapping[str, ServiceOptions], adapters: Mapping[str, ExternalSystem]
) -> Iterator[OptionError]:
    """Yield an error for each reference to an address that does not exist, or is ambiguous.

    Args:
        services: The options of all services.
        adapters: The adapters of those that have nodes.
    """
    hostnames: dict[NodeId, str] = {}
    for name, service in services.items():
        if not isinstance(service, ProgramService):
            continue
        errors = [*_check_lists(service, adapters), *_check_addresses(service, adapters)]
        if service.hostname and name in adapters:
            hostnames |= adapters[name].node_settings.hostnames
            errors += check_hostnames(hostnames)
        if service.oneshot and (service.hostname or isinstance(service.ports, Mapping)):
            message = "a job is not a node, so it has no `hostname` and no numbers in `ports`"
            errors.append(OptionError(("oneshot",), message, OptionCode.CONFLICT))
        for error in errors:
            yield OptionError(("services", name, *error.path), error.message, error.code)


def _check_lists(
    service: ProgramService, adapters: Mapping[str, ExternalSystem]
) -> Iterator[OptionError]:
    for name, entry in service.lists.items():
        if entry.of in adapters:
            example = NodeAddress("", "", adapters[entry.of].node_settings.ports)
            (known,) = describe_service_nodes([example])
            yield from check_placeholders(("lists", name, "format"), entry.format, known)
        elif entry.of not in (MEMBERS, PEERS):
            yield unknown_service_error(("lists", name, "of"), entry.of, adapters)


def _check_addresses(
    service: ProgramService, adapters: Mapping[str, ExternalSystem]
) -> Iterator[OptionError]:
    """Yield an error for each placeholder with the address of another service that has no port."""
    owners = {
        placeholder: name
        for name, adapter in adapters.items()
        if not adapter.node_settings.ports
        for placeholder in make_service_placeholders(name, adapter.nodes)
        if placeholder not in service.ports  # The name of a port takes precedence.
    }
    options = dump_options(service)
    for key in _LAUNCH_KEYS:
        used = (match["name"] for match in PLACEHOLDER_PATTERN.finditer(str(options.get(key))))
        for placeholder in dict.fromkeys(name for name in used if name in owners):
            message = (
                f"{{{placeholder}}} has no value, because {owners[placeholder]} has no port: pass "
                "it {client}, or state its `ports`. To only wait for it, use `depends_on`"
            )
            yield OptionError((key,), message, OptionCode.MISSING_PORT_PLACEHOLDER)
