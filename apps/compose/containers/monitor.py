"""Report the calls that a project's containers were not allowed to make."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from weaklink.apps.cluster.config import ApplicationConfig
from weaklink.apps.cluster.platform import PlatformMonitor
from weaklink.apps.codes import AppGapCode, AppNoteCode
from weaklink.apps.compose.containers.network import ContainerNetwork
from weaklink.apps.compose.containers.outside_calls import OutsideCall, OutsideCallMonitor
from weaklink.apps.intercept.traffic import TrafficFlow, TrafficKind
from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.run_notes import NoteCode, RunNote


class ContainerMonitor(PlatformMonitor):
    """Turns the blocked calls of a run into hints, traffic flows and notes."""

    def __init__(self, config: ApplicationConfig, network: ContainerNetwork) -> None:
        self._config = config
        self._network = network
        self._outside = OutsideCallMonitor(network.hosts)
        self._startup_calls = Counter[OutsideCall]()

    async def open(self) -> None:
        """Start to count, once the hosts are open."""
        await self._outside.open()

    async def explain_failed_start(
        self, error: InfrastructureError, stub_gaps: Sequence[Gap]
    ) -> InfrastructureError:
        """Add the blocked calls, and those that a stub rejected, to a start-up error."""
        gaps = (gap for gap in stub_gaps if gap.code != AppGapCode.STUB_NOT_CALLED)
        hints = [error.info.fields.get("hint"), *(f"{gap.message}. {gap.remedy}" for gap in gaps)]
        with suppress(InfrastructureError):
            hints += await self._outside.describe_calls()
        return error.with_context(hint="\n".join(filter(None, hints))) if any(hints) else error

    async def finish_start(self) -> None:
        if self._config.records_steps and not self._config.step_faults:
            self._startup_calls = await self._outside.count_calls()

    async def list_blocked_flows(self) -> list[TrafficFlow]:
        groups = self._config.system.services
        services = {node: name for name, nodes in groups.items() for node in nodes}
        flows = Counter[TrafficFlow]()
        for call, count in (await self._outside.count_calls() - self._startup_calls).items():
            sender = services.get(call.node, call.node)
            flow = TrafficFlow(TrafficKind.BLOCKED, sender, call.host, call.port, stub=call.stub)
            flows[flow] += count
        return [flow.with_messages({0: count}) for flow, count in flows.items()]

    def collect_metrics(self) -> dict[str, Any]:
        return {"passed": self._network.forwarded_chunks}

    async def collect_notes(self) -> list[RunNote]:
        """Return the notes about blocked calls and ignored variables."""
        hints = await self._outside.describe_calls()
        notes = [RunNote(NoteCode.SERVICE_UNREACHABLE, hint) for hint in hints]
        if names := self._network.hosts.model.ignored_variables:
            example = f'{names[0]}: "${{{names[0]}}}"'
            message = (
                f"the Compose file uses {', '.join(names)} of your shell, which Weaklink does not "
                f"pass on; to pass one, add `variables: {{{example}}}` to `system`"
            )
            notes.append(RunNote(AppNoteCode.VARIABLE_IGNORED, message))
        return notes
