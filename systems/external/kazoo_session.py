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
from weaklink.harness.history.op import seen as line

LOG = logging.getLogger("weaklink.kazoo")
LOG.addHandler(logging.NullHandler())
LOG.propagate = False  # kazoo logs every request and every lost connection
LOG.propagate = False
RETRY = {"max_tries": -1, "delay": 0.05, "backoff": 1, "max_jitter": 0.0, "max_delay": 0.05}
EVENTS = {
    EventType.CREATED: "created",
    EventType.DELETED: "deleted",
    EventType.CHANGED: "changed",
    EventType.CHILD: "child",
}


class Reply(Struct, frozen=True):
    """The outcome of a request: a value or one of kazoo's exceptions; the zxid of the state that
    answered it (0 if unknown); the session and the server."""

    value: Any
    error: BaseException | None
    zxid: int
    session: str
    node: NodeId


class Bye(wire.Close):  # type: ignore[misc]
    """The end of a session, whose answer is waited for: kazoo tells nobody of a request that is
    false, as an empty tuple is."""

    def __bool__(self) -> bool:
        return True

    @classmethod
    def deserialize(cls, data: bytes, offset: int) -> None:
        """Nothing to read: the answer is empty."""


class SetWatches:
    """Sets the watches of a lost connection again at another server, which fires those that were
    missed since `zxid`."""

    type = 101

    def __init__(self, zxid: int, data: Sequence[str], exists: Sequence[str], child: Sequence[str]):
        self._zxid, self._lists = zxid, (data, exists, child)

    def serialize(self) -> bytes:
        """The zxid and three lists of paths, as bytes."""
        packet = bytearray(wire.long_struct.pack(self._zxid))
        for paths in self._lists:
            packet += wire.int_struct.pack(len(paths))
            for path in paths:
                packet += wire.write_string(path)
        return bytes(packet)

    @classmethod
    def deserialize(cls, data: bytes, offset: int) -> None:
        """Nothing to read: the answer is empty."""


class _Handler(SequentialThreadingHandler):  # type: ignore[misc]
    """Callbacks are made where they come up, in the connection's own thread: in order."""

    def start(self) -> None:
        self._running = True

    def stop(self) -> None:
        self._running = False

    def dispatch_callback(self, callback: Any) -> None:
        callback.func(*callback.args)


class _Pending:
    """Takes an answer in kazoo's thread, and hands it to a future of the loop."""

    def __init__(self, session: Session, future: asyncio.Future[Reply]) -> None:
        self._session, self._future = session, future

    def set(self, value: Any = None) -> None:
        """Hand over the answer."""
        self._session.settle(self._future, value, None)

    def set_exception(self, error: BaseException) -> None:
        """Hand over the error."""
        self._session.settle(self._future, None, error)


class _Forgotten:
    """Takes an answer that nobody waits for."""

    def set(self, value: Any = None) -> None:
        """Ignore the answer."""

    def set_exception(self, error: BaseException) -> None:
        """Ignore the error."""


class Session:
    """One session, at the first of `hosts` ("address:port": node) that takes it, later at others.

    `seen` is told in the loop of watch events, and of the session: opened, moved, expired, closed.
    """

    def __init__(
        self, hosts: Mapping[str, NodeId], timeout_s: float, seen: ObservationCallback
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._nodes, self._seen = hosts, seen
        self._connected = asyncio.Event()
        self._watches: dict[tuple[str, str], Any] = {}  # kind and path: those that are set
        self._node = next(iter(hosts.values()))
        self._opened = ""
        self._kazoo = KazooClient(
            ",".join(hosts),
            timeout=timeout_s,
            handler=_Handler(),
            randomize_hosts=False,
            connection_retry=dict(RETRY),
            command_retry={"max_tries": 0},
            logger=LOG,
        )
        self._kazoo.add_listener(self._changed)
        self._kazoo.start_async()

    async def connected(self) -> None:
        """Wait until a server has the session."""
        await self._connected.wait()

    @property
    def is_connected(self) -> bool:
        """Whether a server has it now, as far as is known."""
        return self._connected.is_set()

    def ask(self, request: Any) -> asyncio.Future[Reply]:
        """Send a request after those before it; returns the answer. If the connection is lost, the
        outcome is unknown."""
        future: asyncio.Future[Reply] = self._loop.create_future()
        self._kazoo._call(request, _Pending(self, future))
        return future

    def watcher(self, kind: str, path: str) -> Any:
        """The watcher for a request that sets a watch ("data", "exist" or "child") on a path."""
        return partial(self._fired, kind, path)

    def stands(self, kind: str, path: str, watcher: Any) -> None:
        """Note a watch that the server has set, to set it again at another server."""
        self._watches.setdefault((kind, path), watcher)

    async def end(self) -> Reply:
        """End the session, and wait for the server's word."""
        self._kazoo._stopped.set()
        done = await self.ask(Bye())
        self._let_go()
        return done

    def abandon(self) -> None:
        """Say no more, as a client that has died: the session runs out."""
        self._seen = lambda op: None
        self._kazoo._stopped.set()
        with contextlib.suppress(Exception):
            self._kazoo._connection._socket.shutdown(socket.SHUT_RDWR)
        self._let_go()

    def _let_go(self) -> None:
        """Wait for the end of kazoo's thread elsewhere: it may take as long as a session."""
        threading.Thread(target=_shut, args=(self._kazoo,), daemon=True).start()

    # --- from kazoo's thread

    def settle(
        self, future: asyncio.Future[Reply], value: Any, error: BaseException | None
    ) -> None:
        """Hand an answer over, with what the connection knew when it came."""
        reply = Reply(value, error, self._kazoo.last_zxid, self._opened, self._node)
        with contextlib.suppress(RuntimeError):  # the loop is closed: the run is over
            self._loop.call_soon_threadsafe(_settle, future, reply)

    def _changed(self, state: str) -> None:
        kazoo = self._kazoo
        if state == KazooState.CONNECTED:
            host, port = kazoo._connection._socket.getpeername()[:2]
            self._node = self._nodes.get(f"{host}:{port}", self._node)
            session = hex(kazoo._session_id & (1 << 64) - 1)
            what = "moved" if session == self._opened else "opened"
            if what == "moved":
                self._set_again()
            else:
                self._watches.clear()
            self._opened = session
            self._say(what, True)
        elif state == KazooState.SUSPENDED:
            self._say("", False)
        else:
            is_over = kazoo.client_state == KeeperState.EXPIRED_SESSION
            self._watches.clear()
            self._say("expired" if is_over else "closed", False)

    def _set_again(self) -> None:
        """Set all watches again, before any other request."""
        kazoo = self._kazoo
        lists: dict[str, list[str]] = {"data": [], "exist": [], "child": []}
        for (kind, path), watcher in list(self._watches.items()):
            lists[kind].append(path)
            known = kazoo._child_watchers if kind == "child" else kazoo._data_watchers
            known[path].add(watcher)
        if self._watches:
            request = SetWatches(kazoo.last_zxid, lists["data"], lists["exist"], lists["child"])
            kazoo._queue.appendleft((request, _Forgotten()))
            with contextlib.suppress(OSError):
                kazoo._connection._write_sock.send(b"\0")

    def _fired(self, kind: str, path: str, event: Any) -> None:
        what = EVENTS.get(event.type)
        if what is None:
            return  # the connection was lost: that is said otherwise
        self._watches.pop((kind, path), None)
        self._tell(line("watch", [what, path], session=self._opened, node=self._node))

    def _say(self, what: str, is_connected: bool) -> None:
        """Tell what became of the session, and who waits for a connection."""
        with contextlib.suppress(RuntimeError):
            change = self._connected.set if is_connected else self._connected.clear
            self._loop.call_soon_threadsafe(change)
        if what:
            zxid = self._kazoo.last_zxid or UNSET
            self._tell(line("session", what, session=self._opened, node=self._node, position=zxid))

    def _tell(self, op: Any) -> None:
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(lambda: self._seen(op))


def _settle(future: asyncio.Future[Reply], reply: Reply) -> None:
    if not future.done():
        future.set_result(reply)


def _shut(kazoo: Any) -> None:
    with contextlib.suppress(Exception):
        kazoo._safe_close()
        kazoo.close()
