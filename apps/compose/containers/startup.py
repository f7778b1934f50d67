"""The first start of containers, in the order of Compose's `depends_on`."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from itertools import count

from weaklink.apps.compose.container_spec import RestartLimits, StartCondition, SupportsContainers
from weaklink.apps.compose.containers.network import ContainerNetwork
from weaklink.checker.run.exits import ONESHOT_HINT
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.nodes.supervisor import RESTART_DELAY_S
from weaklink.harness.drivers.live.platforms.host import HostGroup
from weaklink.harness.drivers.live.programs.startup import StartupSequence
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import CLIENTS

# Compose does not wait for `service_started`. A start-up race is not what a test should find, so
# Weaklink waits, but not for long: the dependency may need the node that is waiting.
STARTED_GRACE_S = 15.0
MAX_UNEXPLAINED_EXITS = 3


class ContainerStartup(StartupSequence):
    """Starts each node, job and setup task as soon as its dependencies allow."""

    handles_exits = True
    _network: ContainerNetwork

    async def run(self, nodes: Mapping[NodeId, ClusterMember], hosts: HostGroup) -> None:
        """Start everything, and wait until it is ready. Raises InfrastructureError."""
        assert isinstance(self._system, SupportsContainers)
        self._project = self._system.container_project
        self._nodes = nodes
        self._job_host = self._network.hosts.containers[CLIENTS]
        self._started = defaultdict[str, asyncio.Event](asyncio.Event)
        self._ready = defaultdict[str, asyncio.Event](asyncio.Event)
        self._first_attempts: set[str] = set()  # What is starting, and has not exited yet.
        self._errors: dict[str, InfrastructureError] = {}
        self._skipped: set[str] = set()
        async with asyncio.TaskGroup() as tasks:
            for name in self._project.dependencies:
                tasks.create_task(self._bring_up(name))
        self._raise_errors()

    def _raise_errors(self) -> None:
        """Raise the earliest error, if there is one, with the others in its hint."""
        if not self._errors:
            return
        first, *others = self._errors.values()
        for error in others:
            error.info.fields.pop("log_path", None)
        lines = [first.info.fields.get("hint"), *(f"Also, {error.info}" for error in others)]
        if self._skipped:
            lines.append(
                f"Not started, because a dependency failed: {', '.join(sorted(self._skipped))}"
            )
        raise first.with_context(hint="\n".join(filter(None, lines)))

    async def _bring_up(self, name: str) -> None:
        dependencies = self._project.dependencies[name]
        await asyncio.gather(
            *(
                self._wait_for(name, dependency, condition)
                for dependency, condition in dependencies.items()
            )
        )

        self._first_attempts.add(name)
        try:
            if dependencies.keys() & {*self._errors, *self._skipped}:
                self._skipped.add(name)
            elif name in self._nodes:
                await self._start_node(self._nodes[name])
                await self._network.relay_undeclared_ports(name)
            elif self._skips_setup:
                pass  # The checkpoint has the results of jobs and setup tasks.
            elif name in self._project.containers:
                await self._complete_job(name)
            else:
                await self._run_setup_task(name, asyncio.gather())
        except InfrastructureError as error:
            self._errors[name] = error

        self._first_attempts.discard(name)
        self._started[name].set()
        self._ready[name].set()

    async def _wait_for(self, name: str, other: str, condition: StartCondition) -> None:
        await self._started[other].wait()
        if condition is StartCondition.READY:
            await self._ready[other].wait()
        elif self._system.service_of(name) is not self._system.service_of(other):
            with suppress(TimeoutError):
                async with asyncio.timeout(STARTED_GRACE_S):
                    await self._ready[other].wait()

    async def _start_node(self, member: ClusterMember) -> None:
        async def attempt() -> None:
            await self._supervisor.spawn(member, self._launcher)
            self._started[member.name].set()
            try:
                await self._wait_until_ready(member)
            except InfrastructureError as error:
                if error.code != ErrorCode.NODE_START_FAILED:
                    raise
                status = await get_exit_status(member)
                hints = (error.info.fields.get("hint"), ONESHOT_HINT if status == 0 else "")
                hint = "\n".join(filter(None, hints))
                raise error.with_context(hint=hint, exit_status=status) from None

        await self._retry_exits(member.name, attempt)

    async def _wait_until_ready(self, member: ClusterMember) -> None:
        await self._probe.wait_until_ready(member)

    async def _complete_job(self, name: str) -> None:
        await self._retry_exits(name, lambda: self._run_job(ClusterMember(name, self._job_host)))

    async def _retry_exits(self, name: str, attempt: Callable[[], Awaitable[None]]) -> None:
        """Start a node or a job. Like Compose, restart it if it exits and its policy says so."""
        settings = self._system.service_of(name).node_settings
        deadline = time.monotonic() + settings.startup_timeout_s
        unexplained_exits = 0
        limits = self._project.restart_limits.get(name, RestartLimits())
        for restarts in count():
            try:
                return await attempt()
            except InfrastructureError as error:
                if error.code not in (ErrorCode.NODE_START_FAILED, ErrorCode.JOB_FAILED):
                    raise
                status = error.info.fields.get("exit_status")
                self._first_attempts.discard(name)
                # While other services are starting, this one may have exited for lack of them.
                if not self._first_attempts:
                    unexplained_exits += 1
                gives_up = unexplained_exits >= MAX_UNEXPLAINED_EXITS or time.monotonic() > deadline
                if gives_up or not (settings.restart_on_exit and limits.allow(status, restarts)):
                    raise
            await asyncio.sleep(RESTART_DELAY_S)


async def get_exit_status(member: ClusterMember) -> int | None:
    """Return the status of a node whose container has exited."""
    await asyncio.sleep(0)  # Let the supervisor notice the exit too.
    assert member.crash_error is not None
    return (await member.crash_error).info.fields.get("exit_status")
