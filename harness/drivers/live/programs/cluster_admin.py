"""Call an adapter's cluster operations, retry them, and verify that they took effect."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Coroutine,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import asynccontextmanager
from enum import Enum, auto
from functools import partial
from itertools import count
from typing import Any

from msgspec.structs import replace

from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import redact
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms.addresses import ExternalNetwork
from weaklink.harness.drivers.live.programs.adapter_calls import AdapterFailures, check_return_type
from weaklink.harness.drivers.live.programs.launcher import ExternalLauncher
from weaklink.harness.drivers.live.programs.probes import ReadinessProbe
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info, ok
from weaklink.harness.interfaces.external_protocols import (
    ClusterContext,
    SupportsFormation,
    SupportsLeadershipTransfer,
    SupportsMaintenance,
    SupportsMembership,
    SupportsStartHook,
)
from weaklink.harness.interfaces.external_system import ExternalSystem, format_client_error
from weaklink.harness.interfaces.node_exits import Membership
from weaklink.nemesis.actions import (
    ADD_NODE,
    MAINTENANCE,
    PREPARE_JOIN,
    REMOVE_NODE,
    TRANSFER,
    ClusterView,
)

RETRY_DELAY_S = 0.5

_Attempt = Callable[[ClusterContext], Awaitable[object]]


class _Absence(Enum):
    """Why a node is not a full member."""

    LEAVING = auto()  # Its removal was requested, and has not been confirmed.
    REMOVED = auto()
    JOINING = auto()


class _NotAttemptedError(Exception):
    """An operation was not sent to the cluster, so it has no effect."""


class _NotConfirmedError(Exception):
    """The cluster does not show the effect of an operation."""


class ClusterAdministrator:
    """Performs the cluster operations of one run, and tracks which nodes are members."""

    def __init__(
        self,
        system: ExternalSystem,
        nodes: Mapping[NodeId, ClusterMember],
        network: ExternalNetwork,
        launcher: ExternalLauncher,
        probe: ReadinessProbe,
        get_view: Callable[[], ClusterView],
        adapter_failures: AdapterFailures,
        run_in_background: Callable[[Coroutine[Any, Any, None]], None],
    ) -> None:
        self._system = system
        self._nodes = nodes
        self._network = network
        self._launcher = launcher
        self._probe = probe
        self._get_view = get_view
        self._adapter_failures = adapter_failures
        self._run_in_background = run_in_background
        self._absences: dict[NodeId, _Absence] = {}
        self._problems: dict[NodeId, list[str]] = {}  # Of each unfinished membership change.

    def is_full_member(self, node: NodeId) -> bool:
        """Return False from the request for a node's removal until it has joined again."""
        return node not in self._absences

    def is_removed(self, node: NodeId) -> bool:
        """Return whether a node is out of the cluster, which does not expect it back yet."""
        return self._absences.get(node) is _Absence.REMOVED

    def get_membership(self, node: NodeId) -> Membership:
        """Return whether a node is a full member, is leaving, or is new and not ready yet."""
        if self.is_full_member(node):
            return Membership.FULL
        is_joining = self._absences[node] is _Absence.JOINING
        return Membership.JOINING if is_joining else Membership.LEAVING

    def find_gaps(self) -> Iterator[Gap]:
        """Yield a gap for each node that is not known to be a full member."""
        for node in self._absences:
            problem = (
                "; ".join(dict.fromkeys(self._problems.get(node, ()))) or "the run ended first"
            )
            yield Gap(
                GapCode.MEMBERSHIP_NOT_RESTORED,
                f"the membership change of {node} did not finish ({problem})",
                f"Read {node}/node.log, and check how the system's nodes leave and join.",
            )

    async def form_cluster(self, stage: Sequence[NodeId]) -> None:
        """Have the adapters form the nodes of a start-up stage, or raise InfrastructureError."""
        for service in dict.fromkeys(map(self._system.service_of, stage)):
            if not service.implements(SupportsFormation):
                continue
            assert isinstance(service, SupportsFormation)
            nodes = [node for node in stage if self._system.service_of(node) is service]
            for node in nodes:
                await self._probe.wait_until_up(self._nodes[node])
            attempt = partial(service.form_cluster, nodes)
            await self._retry_at_startup(nodes[0], attempt, "the cluster was not formed")
        for node in stage:
            if self._system.service_of(node).implements(SupportsStartHook):
                await self._probe.wait_until_up(self._nodes[node])
                attempt = partial(self._call_start_hook, node)
                await self._retry_at_startup(node, attempt, f"{node} was not prepared")

    async def prepare_restarted_node(self, node: NodeId) -> None:
        """Call the adapter's `on_start` until it succeeds, or the node's process ends."""
        member = self._nodes[node]
        process = member.process
        while process is not None and member.process is process:
            if self.get_membership(node) is Membership.JOINING:  # `_finish_join` calls it.
                return
            with self._adapter_failures.catch("on_start", node):
                async with _limit_time(self._get_timeout_s(node)):
                    await self._call_start_hook(node, self._make_context(node))
                return
            await asyncio.sleep(RETRY_DELAY_S / 2)

    async def _call_start_hook(self, node: NodeId, cluster: ClusterContext) -> None:
        service = self._system.service_of(node)
        if service.implements(SupportsStartHook):
            assert isinstance(service, SupportsStartHook)
            await service.on_start(node, cluster)

    async def verify_initial_members(self) -> None:
        """Raise InfrastructureError unless the adapters find each node among the members.

        A query that never finds a node would confirm any removal, and have a member wiped.
        """
        for node in self._nodes:
            is_supported = self._system.service_of(node).implements(SupportsMembership)
            if is_supported and self._list_other_members(node):
                attempt = partial(self._confirm_membership, node, is_member=True)
                await self._retry_at_startup(node, attempt, f"{node} was not found to be a member")

    async def perform(self, op: Op) -> Op:
        """Perform one of the `CLUSTER_OPERATIONS` on the node `op.value`; return its completion."""
        node = op.value
        if op.f not in self._system.service_of(node).admin_operations:
            return fail(op, "the node's service does not support this")
        handlers: dict[str, Callable[[NodeId], Awaitable[object]]] = {
            REMOVE_NODE: self._remove,
            PREPARE_JOIN: self._prepare_join,
            ADD_NODE: self._finish_join,
            TRANSFER: self._transfer,
            MAINTENANCE: partial(self._run_maintenance, str(op.key)),
        }
        try:
            return ok(op, await handlers[op.f](node))
        except Exception as error:
            problem = _describe_error(error)
            if op.f not in (TRANSFER, MAINTENANCE) and not self.is_full_member(node):
                self._problems.setdefault(node, []).append(f"{op.f}: {problem}")
            return fail(op, problem) if isinstance(error, _NotAttemptedError) else info(op, problem)

    async def _remove(self, node: NodeId) -> Sequence[NodeId]:
        """Remove a node unless it is out already, and return the remaining members."""
        service = self._system.service_of(node)
        assert isinstance(service, SupportsMembership)
        self._check_removal(node)
        was_member = self.is_full_member(node)
        was_requested = False
        if not self.is_removed(node):
            self._absences[node] = _Absence.LEAVING

        async def attempt(cluster: ClusterContext) -> None:
            nonlocal was_member, was_requested
            if not was_member and not await self._poll_members(node, cluster):
                return
            if not was_requested:  # Afterwards, it may be down because it has left.
                self._check_able_to_leave(node)
            was_requested = True
            was_member = False
            self._absences[node] = _Absence.LEAVING
            await service.remove_member(node, cluster)
            await self._confirm_membership(node, cluster, is_member=False)

        await self._retry(node, attempt, self._get_timeout_s(node))
        self._absences[node] = _Absence.REMOVED
        return self._list_other_members(node)

    def _check_removal(self, node: NodeId) -> None:
        others = self._list_other_members(node)
        running = sum(self._nodes[other].is_active() for other in others)
        if 2 * running <= len(others):
            raise _NotAttemptedError(f"only {running} of {len(others)} other members are running")
        if not self.is_full_member(node):
            return
        self._check_able_to_leave(node)
        # A node that has not finished joining may have a vote, but no data.
        for other in self._list_replicas(node):
            if not (self.is_full_member(other) or self.is_removed(other)):
                raise _NotAttemptedError(f"{other} has not finished leaving or joining")

    def _check_able_to_leave(self, node: NodeId) -> None:
        capabilities = self._system.service_of(node).capabilities
        if capabilities.members_remove_themselves and self._nodes[node].process is None:
            raise _NotAttemptedError(f"{node} is down, so it cannot be asked to leave")

    async def _prepare_join(self, node: NodeId) -> None:
        attempt = partial(self._system.service_of(node).prepare_join, node)
        await self._retry(node, attempt, self._get_timeout_s(node))
        contact = self._make_context(node).contact
        others = [other for other in self._list_other_members(node) if other != contact]
        self._launcher.joined_members[node] = (contact, *others)
        self._absences[node] = _Absence.JOINING

    async def _finish_join(self, node: NodeId) -> None:
        service = self._system.service_of(node)
        member = self._nodes[node]
        process = member.process

        def require_process() -> None:
            if process is None or member.process is not process:
                raise _NotAttemptedError(f"{node} stopped before it had joined")

        async def request(cluster: ClusterContext) -> None:
            require_process()
            async with _limit_time(self._get_timeout_s(node)):
                await service.finish_join(node, cluster)

        async def prepare(cluster: ClusterContext) -> None:
            require_process()
            await self._call_start_hook(node, cluster)

        async def confirm(cluster: ClusterContext) -> None:
            require_process()
            await self._confirm_membership(node, cluster, is_member=True)
            await self._probe.wait_until_ready(member)

        # The node must start and catch up, which takes longer than a request to the cluster.
        timeout_s = max(service.node_settings.startup_timeout_s, self._get_timeout_s(node))
        # Being listed does not replace this request: a member may still await its promotion.
        await self._retry(node, request, timeout_s)
        await self._retry(node, prepare, timeout_s)
        await self._retry(node, confirm, service.node_settings.startup_timeout_s)
        del self._absences[node]
        self._problems.pop(node, None)

    async def _transfer(self, node: NodeId) -> NodeId:
        """Request a transfer to `node`, and return the node that became the leader."""
        service = self._system.service_of(node)
        assert isinstance(service, SupportsLeadershipTransfer)
        cluster = self._make_context(node)
        if cluster.leader != cluster.contact or cluster.leader == node:
            raise _NotAttemptedError("no other running member is the leader")
        timeout_s = self._get_timeout_s(node)
        deadline = time.monotonic() + timeout_s
        async with _limit_time(timeout_s):
            await service.transfer_leadership(node, cluster)
        while time.monotonic() < deadline:
            leader = self._find_leader(node)
            if leader is not None and leader != cluster.leader:
                return leader
            await asyncio.sleep(RETRY_DELAY_S / 5)
        raise _NotConfirmedError("the request succeeded, but no other node became the leader")

    async def _run_maintenance(self, task: str, node: NodeId) -> None:
        service = self._system.service_of(node)
        assert isinstance(service, SupportsMaintenance)
        if not self._nodes[node].is_active():
            raise _NotAttemptedError(f"{node} is not running")
        try:
            async with _limit_time(self._get_timeout_s(node)):
                await service.run_maintenance(task, node, self._make_context(node))
        except Exception:  # Not `finally`, which would delay the cancellation of the run.
            await self._finish_maintenance(task, node)
            raise
        await self._finish_maintenance(task, node)

    async def _finish_maintenance(self, task: str, node: NodeId) -> None:
        """Return a node to service. Retry in the background, as another fault may last long."""
        service = self._system.service_of(node)

        async def attempt() -> bool:
            if self._nodes[node].is_active():
                with self._adapter_failures.catch("finish_maintenance", node):
                    async with _limit_time(self._get_timeout_s(node)):
                        await service.finish_maintenance(task, node, self._make_context(node))
                    return True
            return False

        async def retry() -> None:
            while True:
                await asyncio.sleep(RETRY_DELAY_S)
                if await attempt():
                    return

        if not await attempt():
            self._run_in_background(retry())

    async def _confirm_membership(
        self, node: NodeId, cluster: ClusterContext, *, is_member: bool
    ) -> None:
        if await self._poll_members(node, cluster) != is_member:
            verb = "do not list" if is_member else "still list"
            raise _NotConfirmedError(f"the other members {verb} {node}")

    async def _poll_members(self, node: NodeId, cluster: ClusterContext) -> bool:
        """Return whether `node` is a member, according to a majority of the other members.

        One answer is not enough: a member that is cut off may have missed the node's last join.

        Raises:
            _NotConfirmedError: If no majority gives the same answer.
        """
        service = self._system.service_of(node)
        assert isinstance(service, SupportsMembership)
        problem = "they disagree, or are not running"

        async def ask(contact: NodeId) -> bool | None:
            nonlocal problem
            try:
                answer = await service.is_member(node, replace(cluster, contact=contact))
                return check_return_type(answer, service, "is_member", bool)
            except Exception as error:
                problem = f"{contact}: {_describe_error(error)}"
                return None

        running = [other for other in cluster.members if self._nodes[other].is_active()]
        queries = [asyncio.create_task(ask(contact)) for contact in running]
        votes = Counter[bool | None]()
        try:
            for query in asyncio.as_completed(queries):
                answer = await query
                votes[answer] += 1
                if answer is not None and 2 * votes[answer] > len(cluster.members):
                    return answer
        finally:
            for task in queries:
                task.cancel()
        raise _NotConfirmedError(f"no majority said whether {node} is a member ({problem})")

    async def _retry(self, node: NodeId, attempt: _Attempt, timeout_s: float) -> None:
        """Repeat `attempt` until it succeeds, or raise its last error after `timeout_s` seconds."""
        deadline = time.monotonic() + timeout_s
        for number in count():
            try:
                async with _limit_time(timeout_s):
                    await attempt(self._make_context(node, number))
                return
            except Exception as error:
                if isinstance(error, _NotAttemptedError) or time.monotonic() > deadline:
                    raise
            await asyncio.sleep(RETRY_DELAY_S)

    async def _retry_at_startup(self, node: NodeId, attempt: _Attempt, failure: str) -> None:
        timeout_s = self._system.service_of(node).node_settings.startup_timeout_s
        member = self._nodes[node]

        async def attempt_while_up(cluster: ClusterContext) -> None:
            if member.process is None:
                raise _NotAttemptedError
            await attempt(cluster)

        try:
            await self._retry(node, attempt_while_up, timeout_s)
        except _NotAttemptedError:
            event = "exited while the cluster was being formed"
            raise await self._probe.make_startup_error(
                member, ErrorCode.NODE_START_FAILED, event
            ) from None
        except Exception as error:
            raise InfrastructureError(
                f"{failure} within {timeout_s:g} s: {_describe_error(error)}",
                code=ErrorCode.SETUP_REQUEST_FAILED,
                node=node,
                output=_describe_error(error),
            ) from error

    def _make_context(self, node: NodeId, attempt_number: int = 0) -> ClusterContext:
        members = self._list_other_members(node)
        leader = self._find_leader(node)
        contacts = [other for other in members if self._nodes[other].is_active()] or [node]
        contacts.sort(key=lambda other: other != leader)
        return ClusterContext(
            addresses=self._network.addresses,
            peers=self._network.get_advertised_addresses(node),
            members=members,
            leader=leader,
            contact=contacts[attempt_number % len(contacts)],
            run=lambda name, argv: self._launcher.run_command(self._nodes[name], argv),
        )

    def _find_leader(self, node: NodeId) -> NodeId | None:
        replicas = self._list_replicas(node)
        leaders = self._get_view().nodes_with_role("leader")
        return next((leader for leader in leaders if leader in replicas), None)

    def _list_replicas(self, node: NodeId) -> Sequence[NodeId]:
        """Return all nodes of the same kind as `node`, whether or not they are members."""
        service = self._system.service_of(node)
        groups = (*service.services.values(), service.nodes, service.managers)
        return next(group for group in groups if node in group)

    def _list_other_members(self, node: NodeId) -> tuple[NodeId, ...]:
        replicas = self._list_replicas(node)
        return tuple(other for other in replicas if other != node and self.is_full_member(other))

    def _get_timeout_s(self, node: NodeId) -> float:
        return self._system.service_of(node).node_settings.admin_timeout_s


@asynccontextmanager
async def _limit_time(timeout_s: float) -> AsyncIterator[None]:
    """Cancel an attempt that takes too long, and raise TimeoutError with its command's output."""
    limit = asyncio.timeout(timeout_s)
    try:
        async with limit:
            yield
    except TimeoutError as error:
        if not limit.expired():
            raise
        output = filter(None, getattr(error.__context__, "__notes__", ()))
        raise TimeoutError(": ".join([f"timed out after {timeout_s:g} s", *output])) from None


def _describe_error(error: Exception) -> str:
    if isinstance(error, LookupError):  # Its message is only the key.
        return redact(repr(error))
    return redact(format_client_error(error))
