"""Save a running cluster to a checkpoint, and start a cluster from one."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

from weaklink.apps.checkpoints.adapters import SupportsCheckpoints
from weaklink.apps.checkpoints.state import ControllerState
from weaklink.apps.checkpoints.store import CheckpointError
from weaklink.apps.cluster.config import ApplicationConfig
from weaklink.apps.cluster.platform import ApplicationPlatform
from weaklink.apps.codes import AppErrorCode
from weaklink.apps.intercept.certificates import RunAuthority
from weaklink.apps.services.stubs.server import StubServers
from weaklink.harness.base.captured_secrets import register_captured_secret, subscribe_to_secrets
from weaklink.harness.base.errors import InfrastructureError, describe_exception
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.processes.scratch_directory import remove_tree
from weaklink.harness.drivers.live.programs.cluster import ExternalCluster
from weaklink.harness.drivers.live.programs.launcher import ExternalLauncher
from weaklink.harness.history.node_state import NodeId

FLUSH_TIMEOUT_S = 60.0


class ClusterCheckpoints:
    """The checkpoints of one run: the nodes' files, and what the controller knows about them."""

    def __init__(
        self,
        config: ApplicationConfig,
        cluster: ExternalCluster,
        platform: ApplicationPlatform,
        launcher: ExternalLauncher,
        stubs: StubServers,
    ) -> None:
        self._config = config
        self._cluster = cluster
        self._nodes = platform.core.placement.nodes
        self._storage = platform.checkpoints
        self._certificates = platform.certificates
        self._launcher = launcher
        self._stubs = stubs
        self._captured_secrets: dict[str, None] = {}  # An ordered set.
        self._cleanup = contextlib.ExitStack()

    def open(self) -> None:
        """Prepare to save checkpoints, and restore the one that the run starts from, if any.

        Raises:
            InfrastructureError: If the checkpoint cannot be read, or the files not be prepared.
        """
        store = self._config.checkpoint_store
        if store is None:
            return
        name = self._config.restored_checkpoint
        restored = store / name if name else None
        self._cleanup.enter_context(subscribe_to_secrets(self._captured_secrets.setdefault))
        self._cleanup.callback(self._storage.close)
        try:
            if restored:
                self._import_state(ControllerState.load(restored))
            self._storage.open(restored)
        except OSError as error:
            action = f"restore the checkpoint {name!r}" if name else "prepare for checkpoints"
            raise InfrastructureError(
                f"cannot {action}: {error.strerror}",
                code=AppErrorCode.CHECKPOINT_UNAVAILABLE,
                errno=error.errno,
            ) from error
        self._cluster.platform.directories.keep_real(store)

    def close(self) -> None:
        """Release the nodes' files, once the run's processes have ended."""
        self._cleanup.close()

    async def save(self, name: str) -> None:
        """Pause all nodes, copy their files and the stubs' state, and let them continue.

        Args:
            name: A new file name in the run's `checkpoint_store`.

        Raises:
            CheckpointError: If copying is impossible or unsafe. The nodes continue.
        """
        assert self._config.checkpoint_store
        directory = self._config.checkpoint_store / name
        self._check_support()
        is_parallel = self._storage.pauses_in_parallel
        try:
            directory.mkdir()
            await self._storage.prepare()
            await self._flush_nodes()
            async with self._pause_together() if is_parallel else self._pause_in_turn():
                await self._write(directory)
        except (OSError, InfrastructureError) as error:
            reason = describe_exception(error).message
            raise CheckpointError(f"the nodes could not be paused and copied: {reason}") from error

    async def _write(self, directory: Path) -> None:
        try:
            self._export_state().save(directory)
            await self._storage.save(directory)
        except BaseException:
            remove_tree(directory)  # The nodes must not continue on a full disk.
            raise

    def _check_support(self) -> None:
        if self._cluster.system.node_settings.host_services:
            raise CheckpointError("the data of `host_services` is outside the run")
        if unsupported := self._nodes.keys() - self._find_adapters().keys():
            raise CheckpointError(f"the adapter of {min(unsupported)} does not support checkpoints")

    def _find_adapters(self) -> dict[NodeId, SupportsCheckpoints]:
        adapters = {node: self._cluster.system.service_of(node) for node in self._nodes}
        return {
            node: adapter
            for node, adapter in adapters.items()
            if isinstance(adapter, SupportsCheckpoints)
        }

    async def _flush_nodes(self) -> None:
        for node, adapter in self._find_adapters().items():
            try:
                async with asyncio.timeout(FLUSH_TIMEOUT_S):
                    await adapter.flush(self._cluster.network.direct_addresses[node])
            except Exception as error:  # Each client library has different exceptions.
                reason = describe_exception(error).message
                raise CheckpointError(f"{node} did not save its data: {reason}") from error

    def _export_state(self) -> ControllerState:
        network = self._cluster.network
        authority = self._certificates.known_authority
        adapters = self._find_adapters()
        return ControllerState(
            adapters={node: adapter.export_state() for node, adapter in adapters.items()},
            stub_calls=self._stubs.calls,
            setup_wrote_data=self._launcher.setup_wrote_data,
            node_ports=network.node_ports,
            relay_ports=network.relay_ports,
            authority=authority.key_pair if authority else None,
            certificate=self._certificates.pem,
            secrets=list(self._captured_secrets),
        )

    def _import_state(self, state: ControllerState) -> None:
        for node, adapter in self._find_adapters().items():
            adapter.import_state(state.adapters[node])
        self._stubs.restore_calls(state.stub_calls)
        self._launcher.setup_wrote_data = state.setup_wrote_data
        self._cluster.network.node_ports = state.node_ports
        self._cluster.network.relay_ports = state.relay_ports
        if state.authority:
            self._certificates.known_authority = RunAuthority(state.authority)
        self._certificates.pem = state.certificate
        for secret in state.secrets:
            register_captured_secret(secret)

    @contextlib.asynccontextmanager
    async def _pause_in_turn(self) -> AsyncIterator[None]:
        async with contextlib.AsyncExitStack() as paused:
            for node, member in self._nodes.items():
                if member.is_active():
                    await self._cluster.pause(node)
                    paused.push_async_callback(self._resume_if_up, member)
            yield

    async def _resume_if_up(self, member: ClusterMember) -> None:
        if member.process is not None:
            await self._cluster.resume(member.name)

    @contextlib.asynccontextmanager
    async def _pause_together(self) -> AsyncIterator[None]:
        cluster = self._cluster
        nodes = [node for node, member in self._nodes.items() if member.is_active()]
        try:
            for result in await asyncio.gather(*map(cluster.pause, nodes), return_exceptions=True):
                if isinstance(result, BaseException):
                    raise result
            yield
        finally:
            paused = [node for node in nodes if self._nodes[node].paused]
            await asyncio.gather(*map(cluster.resume, paused))
