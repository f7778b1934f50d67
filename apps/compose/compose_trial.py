"""Start a Compose project once, and observe its jobs, ports, protocols and logins."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from weaklink.apps.compose.container_spec import DATABASE_PROTOCOLS, HTTP_PROTOCOLS, ObservedService
from weaklink.apps.compose.containers.handshakes import identify_protocol
from weaklink.apps.compose.containers.trial import ProjectTrial
from weaklink.apps.compose.loader import escape
from weaklink.apps.compose.logins import DatabaseLogin, list_logins
from weaklink.apps.compose.servers import find_endpoint, find_project_logins
from weaklink.apps.compose.system import ComposeSystem
from weaklink.apps.sweep.scenario.stores.discovery import create_server_reader
from weaklink.apps.sweep.scenario.stores.tables import StoreAccessError, StoreReader
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.build import components
from weaklink.harness.drivers.live.processes.child_runtime import temporary_event_loop
from weaklink.harness.executors.process_pool import imap_unordered
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.plan.schema import Plan
from weaklink.nemesis.actions import CONNECTIONS

LOGIN_ATTEMPTS = 4
LOGIN_TIMEOUT_S = 10.0
LOGIN_RETRY_DELAY_S = 0.5
FIRST_EPHEMERAL_PORT = 32_768


def observe_project(plan: Plan, entry: str = "") -> dict[str, ObservedService]:
    """Return what the services of a plan's Compose file do, except for the known jobs.

    Args:
        plan: The plan whose system is started.
        entry: The "SERVICE[:PORT]" that the user expects to listen, however idle it looks, or "".

    Raises:
        InfrastructureError: If there is no engine, or any service fails to start.
    """
    ((_, _, result),) = imap_unordered(partial(_observe_in_worker, entry), [plan], 1)
    if isinstance(result, InfrastructureError):
        raise result
    return result


def _observe_in_worker(entry: str, plan: Plan) -> dict[str, ObservedService]:
    spec = components.system_spec(plan)
    config = DriverConfig(
        spec=spec,
        system=components.create_system(spec),
        nemesis=components.build_noop_nemesis(frozenset({CONNECTIONS}), frozenset()),
        seed=plan.seed,
        concurrency=0,
    )
    with tempfile.TemporaryDirectory(prefix="weaklink-") as results, temporary_event_loop() as loop:
        directory = Path(results, "trial")
        directory.mkdir()
        try:
            return loop.run_until_complete(_observe(config, directory, entry))
        except InfrastructureError as error:
            error.info.fields.pop("log_path", None)  # It is about to be deleted.
            raise InfrastructureError.from_info(error.info) from None


async def _observe(config: DriverConfig, directory: Path, entry: str) -> dict[str, ObservedService]:
    trial = ProjectTrial(config, directory)
    try:
        await trial.cluster.open()
        inspector = _ProjectInspector(trial)
        await inspector.wait_for_entry(entry)
        return await inspector.inspect()
    finally:
        await trial.cluster.close()


class _ProjectInspector:
    """Inspects the first node of each service."""

    def __init__(self, trial: ProjectTrial) -> None:
        assert isinstance(trial.system, ComposeSystem)
        self._trial = trial
        self._network = trial.network
        self._model = trial.system.model
        self._project = project = trial.system.container_project
        self._nodes: dict[str, NodeId] = {}
        for node, container in project.containers.items():
            if node in project.identities:
                self._nodes.setdefault(container.service, node)

    async def wait_for_entry(self, entry: str) -> None:
        name, _, port = entry.partition(":")
        group = self._trial.system.services.get(name, ())
        for service, node in self._nodes.items():
            if service == name or node in group:
                await self._trial.wait_for_listener(node, int(port) if port.isdecimal() else None)

    async def inspect(self) -> dict[str, ObservedService]:
        found = await asyncio.gather(*map(self._inspect_service, self._nodes))
        services = dict(zip(self._nodes, found, strict=True))
        return {
            name: replace(service, protocol="", login={})
            if self._is_proxy(name, services)
            else service
            for name, service in services.items()
        }

    def _is_proxy(self, name: str, services: Mapping[str, ObservedService]) -> bool:
        """Return whether a service's data is that of another one, as with a connection pooler."""
        node = self._nodes[name]
        protocol = services[name].protocol
        system = self._trial.system
        return protocol in DATABASE_PROTOCOLS and any(
            services[service].protocol == protocol
            and system.service_of(other) is not system.service_of(node)
            and (node, other) in self._network.used_links
            and (other, node) not in self._network.used_links
            for service, other in self._nodes.items()
        )

    async def _inspect_service(self, name: str) -> ObservedService:
        node = self._nodes[name]
        if not self._trial.is_running(node):
            return ObservedService(has_exited=True)
        declared = list(self._project.ports[node].values())
        listening = await self._network.list_open_ports(node)
        ports = [port for port in declared if port in listening]
        ports += sorted(port for port in listening - set(declared) if port < FIRST_EPHEMERAL_PORT)
        if not ports:
            return ObservedService()

        addresses = (self._network.open_direct_relay(node, port) for port in ports)
        protocols = dict(
            zip(ports, await asyncio.gather(*map(identify_protocol, addresses)), strict=True)
        )
        stock = find_endpoint(self._model.services[name], self._model)
        if stock.server not in ("", *DATABASE_PROTOCOLS) and stock.ports[0] in protocols:
            return ObservedService(port=stock.ports[0], protocol=stock.server)  # No handshake.

        preferred = (*DATABASE_PROTOCOLS, *HTTP_PROTOCOLS, "")
        port = min(ports, key=lambda port: preferred.index(protocols[port]))
        protocol = protocols[port]
        login = (
            await self._find_login(name, port, protocol) if protocol in DATABASE_PROTOCOLS else {}
        )
        http_ports = {port: protocols[port] for port in ports if protocols[port] in HTTP_PROTOCOLS}
        return ObservedService(port=port, protocol=protocol, login=login, http_ports=http_ports)

    async def _find_login(self, name: str, port: int, protocol: str) -> Mapping[str, Any] | None:
        address, relay_port = self._network.open_direct_relay(self._nodes[name], port)
        environments = {
            service: await self._trial.read_environment(node)
            for service, node in self._nodes.items()
        }
        candidates: dict[str, Mapping[str, Any]] = {}
        for url, keys in self._list_candidates(name, protocol, environments):
            candidates.setdefault(url.format(address=address, client=relay_port), keys)
        with_limited_access = []
        try:
            for url, keys in candidates.items():
                if reader := await _try_login(url):
                    if not reader.problems:
                        return keys
                    with_limited_access.append(keys)
        except ImportError:  # A sweep reports the missing client library.
            return {}
        return with_limited_access[0] if with_limited_access else None

    def _list_candidates(
        self, name: str, protocol: str, environments: Mapping[str, Mapping[str, str]]
    ) -> Iterator[tuple[str, Mapping[str, Any]]]:
        """Yield URLs of a database, each with the keys of a plan that select it.

        The keys spell out only values from images, so that a plan has none from `.env`.
        """
        model = self._model
        service = self._model.services[name]
        written = service.get("environment") or {}

        def get_url(added: Mapping[str, str], login: DatabaseLogin | None = None) -> str:
            variables = {**written, **{key: escape(value) for key, value in added.items()}}
            return find_endpoint({**service, "environment": variables}, model, protocol, login).url

        yield get_url({}), {}

        # Add the image's variables that affect the URL.
        in_image = {key: value for key, value in environments[name].items() if key not in written}
        needed = {
            key: value
            for key, value in in_image.items()
            if get_url(in_image | {key: ""}) != get_url(in_image)
        }
        yield get_url(needed), {"environment": needed}

        # Try the logins in the project's files, this service's first, and then those in containers.
        in_files = find_project_logins(model)
        for source in sorted(in_files, key=lambda source: not source.startswith(f"{name}.")):
            yield get_url({}, in_files[source]), {"login": source}
        for other, variables in environments.items():
            for variable, login in list_logins(variables):
                if f"{other}.{variable}" not in in_files:
                    yield get_url({}, login), {"url": get_url({}, login)}


async def _try_login(url: str) -> StoreReader | None:
    """Return a closed reader that has connected to `url`, or None if that failed."""
    reader = create_server_reader(url, (), lambda *_: True)
    assert reader is not None
    for _ in range(LOGIN_ATTEMPTS):
        try:
            async with asyncio.timeout(LOGIN_TIMEOUT_S):
                await reader.read()
        except StoreAccessError:
            break
        except Exception:  # The server may be starting, and its library can raise anything.
            await asyncio.sleep(LOGIN_RETRY_DELAY_S)
        else:
            return reader
        finally:
            await reader.close()
    return None
