"""What operators do to databases and programs: another version or setting, a backup, and the way
back from it."""

from __future__ import annotations

import asyncio
import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.literal_braces import restore_braces
from weaklink.harness.contracts.driver import Setup
from weaklink.harness.contracts.external_system import (
    ExternalSystem,
    NodeAddress,
    NodeAddresses,
    SupportsBackup,
    SupportsMembership,
    SupportsVersion,
)
from weaklink.harness.contracts.nemesis import Load, Run, Save
from weaklink.harness.contracts.system import everyone
from weaklink.harness.drivers.live import host_files
from weaklink.harness.drivers.live.adapter_calls import AdapterFailures, check_return_type
from weaklink.harness.drivers.live.hosts.host import CommandResult, Host
from weaklink.harness.drivers.live.member import Member
from weaklink.harness.history.node_state import NodeId

ASK_LIMIT = 1.0  # seconds for a node to say its version

Laid = tuple[NodeAddress, NodeAddresses, str]  # where a node is, where it sees all, and its folder
Command = Callable[
    [NodeAddress, NodeAddresses, str, str], Sequence[str]
]  # the last is the backup's file


class Operator:
    """The operator of one run. `laid` says where nodes are."""

    def __init__(
        self,
        setup: Setup,
        database: ExternalSystem,
        laid: Callable[[Member], Laid],
        adapter_failures: AdapterFailures,
    ) -> None:
        self._setup, self._database, self._laid = setup, database, laid
        self._adapter_failures = adapter_failures
        self._changed: dict[NodeId, ExternalSystem] = {}
        self._backup = b""
        self._running: dict[str, tuple[list[str], asyncio.Task[CommandResult]]] = {}  # by tag

    def database(self, node: NodeId) -> ExternalSystem:
        """By what a node is started: the plan's own database, or that which it was changed to."""
        return self._changed.get(node, self._database)

    def made(self, member: Member, to: Mapping[str, Any]) -> ExternalSystem:
        """The database whose service has these options, too. Raises InfrastructureError where it
        would start the node as before."""
        now = self._setup.changed(member.name, to) if to else self._database
        assert isinstance(now, ExternalSystem)
        old, new = self._database.service_of(member.name), now.service_of(member.name)
        if isinstance(old, SupportsMembership) and isinstance(new, SupportsMembership):
            new.replaced_nodes = old.replaced_nodes
        if now.launch(*self._laid(member)) == self.database(member.name).launch(
            *self._laid(member)
        ):
            raise InfrastructureError(
                f"{member.name} would be started as before",
                code=ErrorCode.UPGRADE_UNAVAILABLE,
                node=member.name,
            )
        return now

    async def change(self, member: Member, to: ExternalSystem) -> dict[str, str]:
        """Have a node be started by this from now on; the proof is its version until then."""
        self._changed[member.name] = to
        return await self.version(member, "was")

    async def version(self, member: Member, when: str) -> dict[str, str]:
        """What a node that was changed says of its version, under this name; nothing where it does
        not."""
        version, name = "", member.name
        service = self._database.service_of(name)
        is_running = member.running is not None and not member.paused
        if name in self._changed and is_running and isinstance(service, SupportsVersion):
            with self._adapter_failures.catch("version", name):
                async with asyncio.timeout(ASK_LIMIT):
                    version = await service.version(self._laid(member)[0])
        return {when: version} if version else {}

    async def back_up(self, action: Save | Load, member: Member) -> dict[str, int]:
        """Have a node take a backup, which is kept for all; or make its data of that. It keeps its
        own data where that fails. Raises InfrastructureError."""
        call, part = member.host.call, self._database.service_of(member.name)
        assert isinstance(part, SupportsBackup)  # Checked with the plan.
        folder, before = f"{member.folder}/backup", f"{member.data}.old"
        file = f"{folder}/all"
        if isinstance(action, Save):
            await call(host_files.remove, folder)
            await call(host_files.make, folder)
            await self._run(member, part, part.backup, file)
            self._backup = await call(host_files.read, file)
            if not self._backup:
                raise InfrastructureError(
                    f"{member.name}: there is nothing in its backup",
                    code=ErrorCode.BACKUP_EMPTY,
                    node=member.name,
                )
            return {"bytes": len(self._backup)}
        await call(host_files.write_inside, member.folder, file, self._backup)
        await call(host_files.move, member.data, before)
        try:
            await self._run(member, part, part.restore, file)
        except InfrastructureError:
            await call(host_files.move, before, member.data)
            raise
        finally:
            await call(host_files.remove, before)
        return {"restored": 1}

    def begin(
        self, run: Run, host: Host, words: Mapping[str, str], over: Callable[[], None]
    ) -> None:
        """Have a command with these words run on a host; `over` is called when it has ended."""
        command = [re.sub(r"\{(\w+)\}", lambda it: words.get(it[1], it[0]), w) for w in run.command]
        command = [restore_braces(word) for word in command]
        task = asyncio.create_task(host.run(command, limit=run.limit / SECOND))
        task.add_done_callback(lambda _: over())
        self._running[run.tag] = command, task

    async def finish(self, tag: str) -> dict[str, int]:
        """Wait for the end of a command. Raises InfrastructureError where that is not 0."""
        command, task = self._running.pop(tag)
        ran = await task
        if ran.code:
            raise InfrastructureError(
                f"`{shlex.join(command)}` ended with code {ran.code}: {ran.text}",
                code=ErrorCode.COMMAND_FAILED,
                program=command[0],
                exit_status=ran.code,
                output=ran.text,
            )
        return {"exit": 0}

    async def _run(self, member: Member, part: ExternalSystem, make: Command, file: str) -> None:
        """Run a command on a node's host. Raises InfrastructureError where it fails."""
        me, places, folder = self._laid(member)
        own = {name: places[name] for name in everyone(part)}
        command = check_return_type(make(me, own, folder, file), part, make.__name__, list, tuple)
        ran = await member.host.run(command, limit=part.node_settings.startup_timeout_s)
        if ran.code:
            raise InfrastructureError(
                f"{member.name}: {shlex.join(command)}: {ran.text}",
                code=ErrorCode.COMMAND_FAILED,
                node=member.name,
                program=command[0],
                exit_status=ran.code,
                output=ran.text,
            )
