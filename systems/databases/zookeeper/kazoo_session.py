"""An asyncio wrapper for a ZooKeeper session of the kazoo client.

Each session has one kazoo thread, which reads, writes and sends heartbeats. Replies, watch events
and session events are passed to the event loop in the order of their arrival, so a client never
sees a change before the watch event for it.

Requests are never resent. When a connection is lost, its pending requests end with an error, and
the session moves to the next server in its list. kazoo then forgets all watches, so this module
restores them before any other request, as ZooKeeper's Java client does.

Requests are put directly on kazoo's queue, because kazoo's public results omit the zxid from the
reply header.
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

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import observation
from weaklink.harness.interfaces.external_system import ObservationCallback

KAZOO_LOGGER = logging.getLogger("weaklink.kazoo")
KAZOO_LOGGER.addHandler(logging.NullHandler())
KAZOO_LOGGER.propagate = False  # kazoo logs every request and every lost connection.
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

Watch = tuple[str, str]  # What is watched, "data" or "child", and the path.


class KazooReply(Struct, frozen=True):
    """The outcome of a ZooKeeper request.

    Attributes:
        value: The result, if the request succeeded.
        error: kazoo's exception, or None if the request succeeded.
        zxid: The zxid of the server's state when it replied, or 0 if unknown.
        session: The session ID, in hexadecimal.
        node: The server that the session was connected to.
    """

    value: Any
    error: BaseException | None
    zxid: int
    session: str
    node: NodeId


class CloseSessionRequest(wire.Close):  # type: ignore[misc]
    """A Close request whose reply can be awaited.

    kazoo's own Close is an empty tuple, and kazoo does not deliver the replies to falsy requests.
    """

    def __bool__(self) -> bool:
        """Return True, because kazoo does not deliver the reply to a falsy request."""
        return True

    @classmethod
    def deserialize(cls, data: bytes, offset: int) -> None:
        """Return None, because the reply has no body."""


class SetWatchesRequest:
    """A request that restores watches after a reconnect.

    The server fires the watches whose events the client has missed since `zxid`.
    """

    type = 101

    def __init__(self, zxid: int, data: Sequence[str], exists: Sequence[str], child: Sequence[str]):
        self._zxid = zxid
        self._path_lists = (data, exists, child)

    def serialize(self) -> bytes:
        """Encode the zxid and the three lists of paths."""
        packet = bytearray(wire.long_struct.pack(self._zxid))
        for paths in self._path_lists:
            packet += wire.int_struct.pack(len(paths))
            for path in paths:
                packet += wire.write_string(path)
        return bytes(packet)

    @classmethod
    def deserialize(cls, data: bytes, offset: int) -> None:
        """Return None, because the reply has no body."""


class _InlineCallbackHandler(SequentialThreadingHandler):  # type: ignore[misc]
    """A kazoo handler that runs callbacks in the connection's thread, to preserve their order."""

    def start(self) -> None:
        self._running = True

    def stop(self) -> None:
        self._running = False

    def dispatch_callback(self, callback: Any) -> None:
        """Run a kazoo callback immediately in the calling thread, instead of queueing it."""
        callback.func(*callback.args)


class _FutureResult:
    """A kazoo result object that passes the reply to an asyncio future."""

    def __init__(
        self, session: KazooSession, future: asyncio.Future[KazooReply], watch: Watch | None
    ) -> None:
        self._watch = watch
        self._session = session
        self._future = future

    def set(self, value: Any = None) -> None:
        """Pass the result of a successful ZooKeeper request to the waiting asyncio future."""
        if self._watch:
            self._session.register_watch(self._watch, exists=value is not None)
        self._session.deliver_reply(self._future, value, None)

    def set_exception(self, error: BaseException) -> None:
        """Pass the error of a failed ZooKeeper request to the waiting asyncio future."""
        self._session.deliver_reply(self._future, None, error)


class _IgnoredResult:
    """A kazoo result object that discards the reply."""

    def set(self, value: Any = None) -> None:
        """Ignore the reply."""

    def set_exception(self, error: BaseException) -> None:
        """Ignore the error."""


class KazooSession:
    """A ZooKeeper session that connects to the first available server, and fails over.

    Args:
        hosts: Maps "address:port" to the node, in the order in which to try them.
        timeout_s: The requested session timeout, in seconds.
        on_observation: Called in the event loop for each watch event and session event (opened,
            moved, expired or closed).
    """

    def __init__(
        self, hosts: Mapping[str, NodeId], timeout_s: float, on_observation: ObservationCallback
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._nodes = hosts
        self._on_observation = on_observation
        self._connected = asyncio.Event()
        self._watches: dict[Watch, bool] = {}  # The active ones, and whether their znodes exist.
        self._watchers: dict[Watch, Any] = {}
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
        """Wait until the session is connected to a server."""
        await self._connected.wait()

    @property
    def is_connected(self) -> bool:
        """Whether the session is connected, as far as the client knows."""
        return self._connected.is_set()

    def send(self, request: Any, watch: Watch | None = None) -> asyncio.Future[KazooReply]:
        """Queue a kazoo protocol request behind all earlier ones; return a future for its reply.

        If the connection is lost, the request's outcome is unknown. `watch` is the one that the
        request sets, if any.
        """
        future: asyncio.Future[KazooReply] = self._loop.create_future()
        self._kazoo._call(request, _FutureResult(self, future, watch))
        return future

    def get_watcher(self, watch: Watch) -> Any:
        """Return the kazoo callback that records the firing of a watch.

        It is always the same one, because kazoo passes one event to each distinct callback.
        """
        return self._watchers.setdefault(watch, partial(self._on_watch_event, watch))

    async def close(self) -> KazooReply:
        """Close the session, and wait for the server's reply."""
        self._kazoo._stopped.set()
        reply = await self.send(CloseSessionRequest())
        self._close_in_background()
        return reply

    def abandon(self) -> None:
        """Drop the connection as a crashed client would, and let the session expire."""
        self._on_observation = lambda op: None
        self._kazoo._stopped.set()
        with contextlib.suppress(Exception):  # The socket may be closed already.
            self._kazoo._connection._socket.shutdown(socket.SHUT_RDWR)
        self._close_in_background()

    def _close_in_background(self) -> None:
        """Shut kazoo down in another thread, because that can take a whole session timeout."""
        threading.Thread(target=_close_kazoo_client, args=(self._kazoo,), daemon=True).start()

    # The following methods run in kazoo's thread.

    def register_watch(self, watch: Watch, *, exists: bool) -> None:
        """Remember a watch that the server has set, to restore it after a reconnect."""
        self._watches[watch] = exists

    def deliver_reply(
        self, future: asyncio.Future[KazooReply], value: Any, error: BaseException | None
    ) -> None:
        """Resolve `future` from kazoo's thread with a request's result (`value`) or `error`.

        The reply also carries the last zxid seen, the session ID and the connected server.
        """
        reply = KazooReply(value, error, self._kazoo.last_zxid, self._session_id, self._node)
        with contextlib.suppress(RuntimeError):  # The loop is closed because the run is over.
            self._loop.call_soon_threadsafe(_resolve_future, future, reply)

    def _on_state_change(self, state: str) -> None:
        """Record that kazoo connected, disconnected or lost its ZooKeeper session.

        After a reconnect within the same session, restore the watches.
        """
        kazoo = self._kazoo
        if state == KazooState.CONNECTED:
            host, port = kazoo._connection._socket.getpeername()[:2]
            self._node = self._nodes.get(f"{host}:{port}", self._node)
            session_id = hex(kazoo._session_id % 2**64)  # kazoo reads it as a signed number.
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
        """Restore the active ZooKeeper watches after a reconnect, before any other request."""
        kazoo = self._kazoo
        paths: dict[str, list[str]] = {"data": [], "exist": [], "child": []}
        for (kind, path), exists in self._watches.items():
            paths[kind if exists else "exist"].append(path)
            watchers = kazoo._child_watchers if kind == "child" else kazoo._data_watchers
            watchers[path].add(self.get_watcher((kind, path)))
        if self._watches:
            request = SetWatchesRequest(
                kazoo.last_zxid, paths["data"], paths["exist"], paths["child"]
            )
            kazoo._queue.appendleft((request, _IgnoredResult()))
            with contextlib.suppress(OSError):
                kazoo._connection._write_sock.send(b"\0")

    def _on_watch_event(self, watch: Watch, event: Any) -> None:
        """Record that a ZooKeeper watch fired."""
        event_name = WATCH_EVENT_NAMES.get(event.type)
        if event_name is None:
            return  # A lost connection, which `_on_state_change` handles.
        self._watches.pop(watch, None)
        _, path = watch
        self._emit_observation(
            observation("watch", [event_name, path], session=self._session_id, node=self._node)
        )

    def _report_state(self, event: str, is_connected: bool) -> None:
        """Update `is_connected`, and record a session event such as "expired", if given."""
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
        """Pass a watch or session event from kazoo's thread to the event loop, to be recorded."""
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(lambda: self._on_observation(op))


def _resolve_future(future: asyncio.Future[KazooReply], reply: KazooReply) -> None:
    if not future.done():
        future.set_result(reply)


def _close_kazoo_client(kazoo: Any) -> None:
    with contextlib.suppress(Exception):  # All outcomes are recorded by now.
        kazoo._safe_close()
        kazoo.close()
