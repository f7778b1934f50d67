"""Map the services of a Compose file to Weaklink's services and nodes."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Mapping

from weaklink.apps.compose.loader import ComposeModel
from weaklink.apps.compose.servers import find_endpoint
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.programs.system import RESERVED_NAMES

_NUMBERED = re.compile(r"(?!.*[-_]v\d+$)(.*?[a-z])([-_]?)(\d+)")  # `api-v2` is a version.


def to_service_name(name: str) -> str:
    """Return the name under which plans refer to a Compose service.

    >>> [to_service_name(name) for name in ("api", "Web.App", "client", "2fa", "es01")]
    ['api', 'web-app', 'client-service', 'service-2fa', 'es1']
    """
    name = re.sub(r"[^\w-]", "-", name.lower())
    if not name[0].isalpha():
        name = f"service-{name}"
    name = re.sub(r"(?<!\d)0+(?=\d+$)", "", name)  # Remove the leading zeros of a final number.
    return f"{name}-service" if name in RESERVED_NAMES else name


def group_services(services: Collection[str], model: ComposeModel) -> dict[str, str]:
    """Return the Weaklink service of each Compose service.

    Services whose names differ only in a number form one service, if they are replicas.

    >>> services = {name: {"image": "etcd"} for name in ("etcd1", "etcd2", "s3")}
    >>> group_services(services, ComposeModel("project", services=services))
    {'etcd1': 'etcd', 'etcd2': 'etcd', 's3': 's3'}
    """
    names = {name: to_service_name(name) for name in services}
    by_stem = defaultdict(list)
    for name in services:
        if numbered := _NUMBERED.fullmatch(names[name]):
            by_stem[to_service_name(numbered[1])].append(name)

    taken = set(names.values())
    for stem, members in by_stem.items():
        if len(members) > 1 and stem not in taken and _are_replicas(members, model):
            names |= dict.fromkeys(members, stem)
    return names


def _are_replicas(names: Collection[str], model: ComposeModel) -> bool:
    """Return whether a client could use any of these services in place of another."""

    def describe(name: str) -> tuple[object, ...]:
        service = model.services[name]
        endpoint = find_endpoint(service, model)
        common = (str(service.get("build") or service.get("image")), endpoint.url)
        if endpoint.server:  # The members of a cluster may start in different ways.
            return common
        settings = str([service.get(key) for key in ("entrypoint", "command", "environment")])
        needs_sibling = not service.get("depends_on", {}).keys().isdisjoint(names)
        return (*common, endpoint.ports, re.sub(r"\d+", "0", settings), needs_sibling)

    return len(set(map(describe, names))) == 1


def name_nodes(replicas: Mapping[str, int]) -> dict[str, tuple[NodeId, ...]]:
    """Return the nodes of each Compose service, given its number of replicas.

    >>> name_nodes({"api": 2, "etcd1": 1, "s3": 2, "db": 1, "db1": 1})
    ... # doctest: +NORMALIZE_WHITESPACE
    {'api': ('api1', 'api2'), 'etcd1': ('etcd1',), 's3': ('s3-1', 's3-2'), 'db': ('db-1',),
     'db1': ('db1',)}
    """
    taken = {to_service_name(name) for name in replicas}
    nodes = {}
    for name, count in replicas.items():
        base = to_service_name(name)
        numbers = range(1, count + 1)
        is_ambiguous = base[-1].isdigit() or any(f"{base}{i}" in taken for i in numbers)
        prefix = f"{base}-" if is_ambiguous else base
        is_numbered = count == 1 and base[-1].isdigit()
        nodes[name] = (base,) if is_numbered else tuple(f"{prefix}{i}" for i in numbers)
    return nodes
