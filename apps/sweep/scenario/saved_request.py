"""Save a request next to its checkpoint, and send it again in a run that restores that."""

from __future__ import annotations

import asyncio
import pickle
from contextlib import closing
from pathlib import Path

from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.sweep.scenario.gate import RequestGate
from weaklink.apps.sweep.scenario.gate_exchange import BufferedRequest, UpstreamCall
from weaklink.apps.sweep.scenario.gate_queue import RequestGroup, find_worst_reply
from weaklink.apps.sweep.session_spec import ClientReply, SessionSpec


def _get_path(store: str, checkpoint: str) -> Path:
    return Path(store, f"{checkpoint}.request")


def save_request(group: RequestGroup, store: str, checkpoint: str) -> None:
    """Write a request, with its credentials, to the private checkpoint store. Raises OSError."""
    members = [
        (member.request, member.upstream.node, member.upstream.port_name)
        for member in group.list_decisive()
    ]
    _get_path(store, checkpoint).write_bytes(pickle.dumps((group.label, members)))


class SavedRequest:
    """The `HeldRequest` that `save_request` has written to `path`. No client awaits its reply."""

    def __init__(self, cluster: ApplicationCluster, path: Path) -> None:
        self._gate = RequestGate(cluster)
        self.label: str
        self._members: list[tuple[BufferedRequest, str, str]]
        self.label, self._members = pickle.loads(path.read_bytes())
        self._failed: list[tuple[BufferedRequest, str, str]] = []
        self.is_safe = all(request.is_safe for request, _, _ in self._members)
        self.is_repeatable = all(request.is_repeatable for request, _, _ in self._members)

    async def send(self) -> ClientReply:
        replies = await asyncio.gather(*(self._deliver(*member) for member in self._members))
        pairs = zip(self._members, replies, strict=True)
        self._failed = [member for member, reply in pairs if reply.is_failure]
        return find_worst_reply(replies)

    async def retry(self) -> ClientReply:
        members = self._failed or self._members
        return find_worst_reply([await self._deliver(*member) for member in members])

    async def _deliver(self, request: BufferedRequest, node: str, port_name: str) -> ClientReply:
        with closing(UpstreamCall(request, self._gate.find_upstream(node, port_name))) as call:
            return await call.fetch_reply()


class SavedScenario:
    """A `ScenarioClient`, and its only `ScriptExecution`, which has a session's saved request."""

    failure = ""

    def __init__(self, cluster: ApplicationCluster, spec: SessionSpec) -> None:
        self.scripts = spec.facts.scripts
        self._unsent = [SavedRequest(cluster, _get_path(spec.checkpoint_store, spec.checkpoint))]

    async def start(self, script: str, variation: int) -> SavedScenario:
        return self

    async def next_request(self) -> SavedRequest | None:
        return self._unsent.pop() if self._unsent else None

    async def close(self) -> None:
        """Do nothing, because each delivery closes its connection."""
