"""A session of ZooKeeper: kazoo's client, whose thread answers into asyncio.

kazoo has one thread here for each session, which reads, writes and keeps it alive. Answers, watch
events and what becomes of the session are handed over from that thread in the order in which they
came, so that nobody hears of a change before its watch. Nothing is sent twice: what was open when
a connection was lost has failed, and only the session itself goes on, at the next server of its
list. kazoo forgets watches then; they are set again first of all, as ZooKeeper's own client does.

Every answer carries the zxid in its header, which kazoo's own results do not show: hence requests
go to kazoo's queue directly.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import socket
import threading
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from kazoo.client import KazooClient
from kazoo.handlers.threading import SequentialThreadingHandler
from kazoo.protocol import serialization as wire
from kazoo.protocol.states import EventType, KazooState, KeeperState
from msgspec import UNSET, Struct

from weaklink.harness.contracts.external_system import ObservationCallback
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import observation

KAZOO_LOGGER = logging.getLogger("weaklink.kazoo")
KAZOO_LOGGER.addHandler(logging.NullHandler())
KAZOO_LOGGER.propagate = False  # kazoo logs every request and every lost connection
KAZOO_LOGGER.propagate = False
CONNECTION_RETRY = {
    "max_tries": -1,
    "delay": 0.05,
    "backoff": 1,
    "max_jitter": 0.0,
    "max_delay": 0.05,
}
WATCH_EVENT_NAMES = {
    EventType.CREATED: "created",
    EventType.DELETED: "deleted",
    EventType.CHANGED: "changed",
    EventType.CHILD: "child",
}


class KazooReply(Struct, frozen=True):
    """The outcome of a request: a value or one of kazoo's exceptions; the zxid of the state that
    answered it (0 if unknown); the session and the server."""

    value: Any
    error: BaseException | None
    zxid: int
    session: str
    node: NodeId


class CloseSessionRequest(wire.Close):  # type: ignore[misc]
    """The end of a session, whose answer is waited for: kazoo tells nobody of a request that is
    false, as an empty tuple is."""

    def __bool__(self) -> bool:
        return True

    @classmethod
    def deserialize(cls, data: bytes, offset: int) -> None:
        """Nothing to read: the answer is empty."""


class SetWatchesRequest:
    """Sets the watches of a lost connection again at another server, which fires those that were
    missed since `zxid`."""

    type = 101

    def __init__(self, zxid: int, data: Sequence[str], exists: Sequence[str], child: Sequence[str]):
        self._zxid, self._path_lists = zxid, (data, exists, child)

    def serialize(self) -> bytes:
        """The zxid and three lists of paths, as bytes."""
        packet = bytearray(wire.long_struct.pack(self._zxid))
        for paths in self._path_lists:
            packet += wire.int_struct.pack(len(paths))
            for path in paths:
                packet += wire.write_string(path)
        return bytes(packet)

    @classmethod
    def deserialize(cls, data: bytes, offset: int) -> None:
        """Nothing to read: the answer is empty."""


class _InlineCallbackHandler(SequentialThreadingHandler):  # type: ignore[misc]
    """Callbacks are made where they come up, in the connection's own thread: in order."""

    def start(self) -> None:
        self._running = True

    def stop(self) -> None:
        self._running = False

    def dispatch_callback(self, callback: Any) -> None:
        callback.func(*callback.args)


class _FutureResult:
    """Takes an answer in kazoo's thread, and hands it to a future of the loop."""

    def __init__(self, session: KazooSession, future: asyncio.Future[KazooReply]) -> None:
        self._session, self._future = session, future

    def set(self, value: Any = None) -> None:
        """Hand over the answer."""
        self._session.deliver_reply(self._future, value, None)

    def set_exception(self, error: BaseException) -> None:
        """Hand over the error."""
        self._session.deliver_reply(self._future, None, error)


class _IgnoredResult:
    """Takes an answer that nobody waits for."""

    def set(self, value: Any = None) -> None:
        """Ignore the answer."""

    def set_exception(self, error: BaseException) -> None:
        """Ignore the error."""


class KazooSession:
    """One session, at the first of `hosts` ("address:port": node) that takes it, later at others.

    `seen` is told in the loop of watch events, and of the session: opened, moved, expired, closed.
    """

    def __init__(
        self, hosts: Mapping[str, NodeId], timeout_s: float, on_observation: ObservationCallback
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._nodes, self._on_observation = hosts, on_observation
        self._connected = asyncio.Event()
        self._watches: dict[tuple[str, str], Any] = {}  # kind and path: those that are set
        self._node = next(iter(hosts.values()))
        self._session_id = ""
        self._kazoo = KazooClient(
            ",".join(hosts),
            timeout=timeout_s,
            handler=_InlineCallbackHandler(),
            randomize_hosts=False,
            connection_retry=dict(CONNECTION_RETRY),
            command_retry={"max_tries": 0},
            logger=KAZOO_LOGGER,
        )
        self._kazoo.add_listener(self._on_state_change)
        self._kazoo.start_async()

    async def wait_connected(self) -> None:
        """Wait until a server has the session."""
        await self._connected.wait()

    @property
    def is_connected(self) -> bool:
        """Whether a server has it now, as far as is known."""
        return self._connected.is_set()

    def send(self, request: Any) -> asyncio.Future[KazooReply]:
        """Send a request after those before it; returns the answer. If the connection is lost, the
        outcome is unknown."""
        future: asyncio.Future[KazooReply] = self._loop.create_future()
        self._kazoo._call(request, _FutureResult(self, future))
        return future

    def make_watcher(self, kind: str, path: str) -> Any:
        """The watcher for a request that sets a watch ("data", "exist" or "child") on a path."""
        return partial(self._on_watch_event, kind, path)

    def register_watch(self, kind: str, path: str, watcher: Any) -> None:
        """Note a watch that the server has set, to set it again at another server."""
        self._watches.setdefault((kind, path), watcher)

    async def close(self) -> KazooReply:
        """End the session, and wait for the server's word."""
        self._kazoo._stopped.set()
        reply = await self.send(CloseSessionRequest())
        self._close_in_background()
        return reply

    def abandon(self) -> None:
        """Say no more, as a client that has died: the session runs out."""
        self._on_observation = lambda op: None
        self._kazoo._stopped.set()
        with contextlib.suppress(Exception):
            self._kazoo._connection._socket.shutdown(socket.SHUT_RDWR)
        self._close_in_background()

    def _close_in_background(self) -> None:
        """Wait for the end of kazoo's thread elsewhere: it may take as long as a session."""
        threading.Thread(target=_close_kazoo_client, args=(self._kazoo,), daemon=True).start()

    # --- from kazoo's thread

    def deliver_reply(
        self, future: asyncio.Future[KazooReply], value: Any, error: BaseException | None
    ) -> None:
        """Hand an answer over, with what the connection knew when it came."""
        reply = KazooReply(value, error, self._kazoo.last_zxid, self._session_id, self._node)
        with contextlib.suppress(RuntimeError):  # the loop is closed: the run is over
            self._loop.call_soon_threadsafe(_resolve_future, future, reply)

    def _on_state_change(self, state: str) -> None:
        kazoo = self._kazoo
        if state == KazooState.CONNECTED:
            host, port = kazoo._connection._socket.getpeername()[:2]
            self._node = self._nodes.get(f"{host}:{port}", self._node)
            session_id = hex(kazoo._session_id & (1 << 64) - 1)
            event = "moved" if session_id == self._session_id else "opened"
            if event == "moved":
                self._restore_watches()
            else:
                self._watches.clear()
            self._session_id = session_id
            self._report_state(event, True)
        elif state == KazooState.SUSPENDED:
            self._report_state("", False)
        else:
            is_expired = kazoo.client_state == KeeperState.EXPIRED_SESSION
            self._watches.clear()
            self._report_state("expired" if is_expired else "closed", False)

    def _restore_watches(self) -> None:
        """Set all watches again, before any other request."""
        kazoo = self._kazoo
        paths: dict[str, list[str]] = {"data": [], "exist": [], "child": []}
        for (kind, path), watcher in list(self._watches.items()):
            paths[kind].append(path)
            watchers = kazoo._child_watchers if kind == "child" else kazoo._data_watchers
            watchers[path].add(watcher)
        if self._watches:
            request = SetWatchesRequest(
                kazoo.last_zxid, paths["data"], paths["exist"], paths["child"]
            )
            kazoo._queue.appendleft((request, _IgnoredResult()))
            with contextlib.suppress(OSError):
                kazoo._connection._write_sock.send(b"\0")

    def _on_watch_event(self, kind: str, path: str, event: Any) -> None:
        event_name = WATCH_EVENT_NAMES.get(event.type)
        if event_name is None:
            return  # the connection was lost: that is said otherwise
        self._watches.pop((kind, path), None)
        self._emit_observation(
            observation("watch", [event_name, path], session=self._session_id, node=self._node)
        )

    def _report_state(self, event: str, is_connected: bool) -> None:
        """Tell what became of the session, and who waits for a connection."""
        with contextlib.suppress(RuntimeError):
            update = self._connected.set if is_connected else self._connected.clear
            self._loop.call_soon_threadsafe(update)
        if event:
            zxid = self._kazoo.last_zxid or UNSET
            self._emit_observation(
                observation(
                    "session", event, session=self._session_id, node=self._node, position=zxid
                )
            )

    def _emit_observation(self, op: Any) -> None:
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(lambda: self._on_observation(op))


def _resolve_future(future: asyncio.Future[KazooReply], reply: KazooReply) -> None:
    if not future.done():
        future.set_result(reply)


def _close_kazoo_client(kazoo: Any) -> None:
    with contextlib.suppress(Exception):
        kazoo._safe_close()
        kazoo.close()
