"""The cluster of an application, which a sweep can save and restore."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from functools import cached_property
from pathlib import Path

from weaklink.apps.checkpoints.adapters import SupportsCheckpoints
from weaklink.apps.checkpoints.state import ControllerState
from weaklink.apps.checkpoints.store import CheckpointError
from weaklink.apps.checkpoints.workspace import CheckpointWorkspace, WorkspaceDirectories
from weaklink.apps.cluster.config import extend_config
from weaklink.apps.cluster.interception import InterceptingCluster
from weaklink.apps.codes import AppErrorCode, AppGapCode
from weaklink.apps.intercept.certificates import TRUST_DIRECTORY, RunAuthority
from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.captured_secrets import register_captured_secret, subscribe_to_secrets
from weaklink.harness.base.errors import InfrastructureError, describe_exception
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.live.processes.child_runtime import await_shielded
from weaklink.harness.drivers.live.processes.scratch_directory import remove_tree
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import DriverConfig

FLUSH_TIMEOUT_S = 60.0
# The runs of a sweep mostly wait, and aim at no role.
SESSION_ROLE_INTERVAL_S = 3.0


class ApplicationCluster(InterceptingCluster):
    """A cluster with stubs, interception and checkpoints."""

    def __init__(self, config: DriverConfig, directory: Path, options: LiveOptions) -> None:
        config = extend_config(config)
        super().__init__(config, directory, options)
        self._captured_secrets: dict[str, None] = {}  # An ordered set.
        self._checkpoint_cleanup = contextlib.ExitStack()
        self._workspace: CheckpointWorkspace | None = None
        self._restored_directory: Path | None = None
        if config.checkpoint_store and config.restored_checkpoint:
            self._restored_directory = config.checkpoint_store / config.restored_checkpoint
            self._launcher.is_restored = True
            self._skips_setup = True

    def find_gaps(self) -> Sequence[Gap]:
        gaps = super().find_gaps()
        if self._config.session:  # A sweep lists an unused stub in its coverage table.
            return [gap for gap in gaps if gap.code != AppGapCode.STUB_NOT_CALLED]
        return gaps

    async def open(self) -> None:
        if self._config.checkpoint_store:
            self._open_checkpoint_store(self._config.checkpoint_store)
        await super().open()

    async def close(self) -> None:
        with self._checkpoint_cleanup:
            await super().close()

    def _list_working_directories(self) -> set[str]:
        return {*super()._list_working_directories(), self._config.command_directory} - {""}

    def _choose_role_interval_s(self) -> float:
        if not self._config.session:
            return super()._choose_role_interval_s()
        return SESSION_ROLE_INTERVAL_S

    def count_crashes(self) -> Counter[NodeId]:
        """Return how often each node has exited with an error, to be restarted automatically."""
        return self._restarter.count_crashes()

    # Checkpoints

    async def save_checkpoint(self, name: str) -> None:
        """Pause all nodes, copy their files and the stubs' state, and let them continue.

        Args:
            name: A new file name in the run's `checkpoint_store`.

        Raises:
            CheckpointError: If copying is impossible or unsafe. The nodes continue.
        """
        assert self._config.checkpoint_store
        directory = self._config.checkpoint_store / name
        self._check_checkpoint_support()
        try:
            directory.mkdir()
            await self._prepare_checkpoint()
            async with self._pause_nodes():
                try:
                    self._export_state().save(directory)
                    await self._save_files(directory)
                except BaseException:
                    remove_tree(directory)  # The nodes must not continue on a full disk.
                    raise
        except (OSError, InfrastructureError) as error:
            reason = describe_exception(error).message
            raise CheckpointError(f"the nodes could not be paused and copied: {reason}") from error

    def get_node_directory(self, node: NodeId) -> str:
        """Return the directory that has a node's files, on its host."""
        return self._nodes[node].directory

    def _check_checkpoint_support(self) -> None:
        if self.system.node_settings.host_services:
            raise CheckpointError("the data of `host_services` is outside the run")
        if unsupported := self._nodes.keys() - self._checkpoint_adapters.keys():
            raise CheckpointError(f"the adapter of {min(unsupported)} does not support checkpoints")

    @cached_property
    def _checkpoint_adapters(self) -> dict[NodeId, SupportsCheckpoints]:
        adapters = {node: self.system.service_of(node) for node in self._nodes}
        return {
            node: adapter
            for node, adapter in adapters.items()
            if isinstance(adapter, SupportsCheckpoints)
        }

    async def _prepare_checkpoint(self) -> None:
        """Have the running nodes write out their data, or raise CheckpointError."""
        if self._workspace is None:
            raise CheckpointError("only live programs on a local Linux machine can be copied")
        if self._disks.backend:
            raise CheckpointError("disks that are prepared for faults cannot be copied")
        await self._flush_nodes()

    async def _flush_nodes(self) -> None:
        for node, adapter in self._checkpoint_adapters.items():
            try:
                async with asyncio.timeout(FLUSH_TIMEOUT_S):
                    await adapter.flush(self.network.direct_addresses[node])
            except Exception as error:  # Each client library has different exceptions.
                reason = describe_exception(error).message
                raise CheckpointError(f"{node} did not save its data: {reason}") from error

    async def _save_files(self, directory: Path) -> None:
        """Copy the paused nodes' files to a checkpoint, or raise OSError or CheckpointError."""
        assert self._workspace
        await await_shielded(asyncio.to_thread(self._workspace.writer.save, directory))

    def _export_state(self) -> ControllerState:
        adapters = self._checkpoint_adapters
        return ControllerState(
            adapters={node: adapter.export_state() for node, adapter in adapters.items()},
            stub_calls=self.stubs.calls,
            setup_wrote_data=self._launcher.setup_wrote_data,
            node_ports=self.network.node_ports,
            relay_ports=self.network.relay_ports,
            authority=self._authority.key_pair if self._authority else None,
            certificate=self._certificate_pem,
            secrets=list(self._captured_secrets),
        )

    def _import_state(self, state: ControllerState) -> None:
        for node, adapter in self._checkpoint_adapters.items():
            adapter.import_state(state.adapters[node])
        self.stubs.restore_calls(state.stub_calls)
        self._launcher.setup_wrote_data = state.setup_wrote_data
        self.network.node_ports = state.node_ports
        self.network.relay_ports = state.relay_ports
        if state.authority:
            self._authority = RunAuthority(state.authority)
        self._certificate_pem = state.certificate
        for secret in state.secrets:
            register_captured_secret(secret)

    def _open_checkpoint_store(self, store: Path) -> None:
        """Prepare to save checkpoints, and restore the one that the run starts from."""
        self._checkpoint_cleanup.enter_context(
            subscribe_to_secrets(self._captured_secrets.setdefault)
        )
        try:
            if self._restored_directory:
                self._import_state(ControllerState.load(self._restored_directory))
            if self.hosts.kind in ("local", "namespaces") and sys.platform == "linux":
                self._open_workspace(CheckpointWorkspace(store))
        except OSError as error:
            name = self._config.restored_checkpoint
            action = f"restore the checkpoint {name!r}" if name else "prepare for checkpoints"
            raise InfrastructureError(
                f"cannot {action}: {error.strerror}",
                code=AppErrorCode.CHECKPOINT_UNAVAILABLE,
                errno=error.errno,
            ) from error
        self._working_directories.keep_real(store)

    def _open_workspace(self, workspace: CheckpointWorkspace) -> None:
        assert self._reaper
        self._checkpoint_cleanup.callback(workspace.close)
        workspace.open(self._restored_directory)
        self._workspace = workspace
        self._working_directories = WorkspaceDirectories(self.run_directory, workspace)
        self._reaper.move_home(workspace.home)
        self._trust_directory = workspace.scratch / TRUST_DIRECTORY
        self._launcher.job_parent = workspace.nodes
        for node, member in self._nodes.items():
            member.directory = str(workspace.nodes / node)

    @contextlib.asynccontextmanager
    async def _pause_nodes(self) -> AsyncIterator[None]:
        async with contextlib.AsyncExitStack() as paused:
            for node, member in self._nodes.items():
                if member.is_active():
                    await self.pause(node)
                    paused.push_async_callback(self._resume_if_up, member)
            yield

    async def _resume_if_up(self, member: ClusterMember) -> None:
        if member.process is not None:
            await self.resume(member.name)
