"""A minimal ZooKeeper ensemble that generates histories, optionally with one seeded bug.

Three servers apply one shared log, each at its own pace. A session is attached to one server at a
time, and may pipeline requests. The log is never lost, so only `bug` causes anomalies.
"""

from __future__ import annotations

import random
from copy import deepcopy
from typing import Any

from weaklink.checker.zookeeper.tree_model import CHILD, DELETED, ReplayTree
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeState
from weaklink.harness.history.op import Op

NODES = ("n1", "n2", "n3")
TREE_ERRORS = ("no-node", "node-exists", "bad-version", "not-empty", "no-children-for-ephemerals")
DATA_WATCH_EVENTS = {"created", "deleted", "changed"}


class EphemeralLeakTree(ReplayTree):
    """A tree that keeps ephemeral znodes after their session closes."""

    def _close_session(self, session: str) -> None:
        self.ephemerals.pop(session, None)


class PartialMultiTree(ReplayTree):
    """A tree that does not roll back a failed multi."""

    def _roll_back(self) -> None:
        self.last_changes.clear()


class SequenceReuseTree(ReplayTree):
    """A tree that gives each sequential znode the lowest unused number."""

    def _create(self, path: str, data: Any, flags: str) -> Any:
        if "s" not in (flags or ""):
            return super()._create(path, data, flags)
        parent = self.znodes.get(path.rpartition("/")[0] or "/")
        if parent is None or parent.owner is not None:
            return super()._create(path, data, flags)
        number = 0
        while f"{path}{number:010d}" in self.znodes:
            number += 1
        return super()._create(f"{path}{number:010d}", data, flags.replace("s", ""))


BUGGY_TREES = {
    "ephemeral-leak": EphemeralLeakTree,
    "partial-multi": PartialMultiTree,
    "sequence-reuse": SequenceReuseTree,
}


class EnsembleServer:
    """A replica with its own tree and its own position in the shared log."""

    def __init__(self, name: str, bug: str | None) -> None:
        self.name = name
        self.tree = BUGGY_TREES.get(bug or "", ReplayTree)()
        self.applied = 0
        self.position = 0


class EnsembleRequest:
    """A pending request of a session."""

    def __init__(self, op: Op, seq: int) -> None:
        self.op = op
        self.seq = seq
        self.log_entry: dict[str, Any] | None = None  # Set once the request is in the log.
        self.outcome: Any = None
        self.is_abandoned = False


class EnsembleSession:
    def __init__(self, id_: str, server: EnsembleServer, processes: list[int]) -> None:
        self.id = id_
        self.server = server
        self.processes = processes
        self.queue: list[EnsembleRequest] = []
        self.seq = 0
        self.min_read_index = 0  # Reads wait until the server has applied this index.
        # (path, kind) -> (log index at registration, whether the znode existed)
        self.watches: dict[tuple[str, str], tuple[int, bool]] = {}
        self.delayed_events: list[tuple[Any, ...]] = []  # Watch events that a bug holds back.
        self.is_closed = False
        self.is_moving = False


class FakeZkEnsemble:
    """The ensemble and its clients. Call `run` to generate a history."""

    def __init__(
        self, seed: int, *, sessions: int = 3, pipeline: int = 2, bug: str | None = None,
        unknown: float = 0.02, expiry_probability: float = 0.01, move_probability: float = 0.02,
        paths: int = 4, read_ratio: float = 0.5,
    ) -> None:  # fmt: skip
        self.rng = random.Random(seed)
        self.bug = bug
        self.timeout_probability = unknown
        self.expiry_probability = expiry_probability
        self.move_probability = move_probability
        self.path_count = paths
        self.read_ratio = read_ratio
        self.ops: list[Op] = []
        self.time = 0
        self.log: list[dict[str, Any]] = []
        self.outcomes: list[Any] = []
        self.term = 1
        self.leader = BUGGY_TREES.get(bug or "", ReplayTree)()
        self.close_indices: dict[str, int] = {}
        self.servers = [EnsembleServer(name, bug) for name in NODES]
        self.pipeline = pipeline
        self.next_process = 0
        self.value_counter = 0
        self.sessions: list[EnsembleSession] = []
        self.abandoned_writes: list[tuple[EnsembleSession, EnsembleRequest]] = []
        self._append_entry(None, 0, "noop", None)
        for _ in range(sessions):
            self._open_session([self._new_process() for _ in range(pipeline)])

    # --- history and log

    def _new_process(self) -> int:
        self.next_process += 1
        return self.next_process - 1

    def record(self, op: Op, **fields: Any) -> Op:
        """Append `op` to the history at the current time, overriding `fields`."""
        recorded = Op(
            len(self.ops), self.time, op.process, op.type, op.f, op.value, op.error, op.key,
            op.node, op.session, op.seq, op.position, op.observed,
        )  # fmt: skip
        for name, value in fields.items():
            recorded = _replace_op(recorded, **{name: value})
        self.ops.append(recorded)
        return recorded

    def _append_entry(
        self, session: str | None, seq: int, type_: str, value: Any, **extra_fields: Any
    ) -> Any:
        index = len(self.log) + 1
        position = self.term << 32 | index
        if self.bug == "zxid-reuse" and index % 40 == 0:
            position -= 1
        error = None
        outcome: Any = None
        is_closed = session in self.close_indices and self.bug != "expired-session-writes"
        if is_closed and type_ not in ("createSession", "closeSession"):
            error = "refused"
        else:
            outcome = self.leader.apply(type_, value, position, session, self.time // 1_000_000)
            if outcome.code is not None:
                error = outcome.code
                if outcome.failed_index >= 0:
                    error = [outcome.code, f"operation {outcome.failed_index}"]
        entry = {
            "index": index, "term": self.term, "position": position, "session": session,
            "seq": seq, "type": type_, "value": value, "time": self.time // 1_000_000,
            "error": error, **extra_fields,
        }  # fmt: skip
        self.log.append(entry)
        self.outcomes.append(outcome)
        if type_ == "closeSession":
            self.close_indices.setdefault(value, index)
        return entry

    def _open_session(self, processes: list[int]) -> None:
        index = len(self.log) + 1
        id_ = hex(self.term << 32 | index)
        self._append_entry(id_, 0, "createSession", {"session": id_, "timeout_ms": 0})
        session = EnsembleSession(id_, self.rng.choice(self.servers), processes)
        session.min_read_index = index
        self.sessions.append(session)

    # --- the clients

    def run(self, count: int) -> History:
        """Generate a history of about `count` operations."""
        invoked = 0
        while invoked < count:
            self.time += self.rng.choice((0, 1, 1000, 1_000_000, 3_000_000))
            invoked += self._random_step()
        self._drain()
        return self.history()

    def _random_step(self) -> int:
        rng = self.rng
        roll = rng.random()
        session = rng.choice(self.sessions)
        if roll < 0.40:
            return self._invoke(session)
        if roll < 0.75:
            self._advance_session(session)
        elif roll < 0.95:
            self._apply_next_entry(rng.choice(self.servers))
        elif roll < 0.95 + self.move_probability:
            self._start_move(session)
        elif roll < 0.971:
            if rng.random() < 0.1:
                self.term += 1
                self._append_entry(None, 0, "noop", None)
        elif self.abandoned_writes:
            self._propose_abandoned_write()
        elif rng.random() < self.timeout_probability * 5:
            self._time_out(session)
        elif rng.random() < self.expiry_probability * 5:
            self._expire_session(session)
        return 0

    def _drain(self) -> None:
        for _ in range(20_000):
            if not any(s.queue for s in self.sessions):
                break
            self.time += 1000
            for session in list(self.sessions):
                self._advance_session(session)
            for server in self.servers:
                self._apply_next_entry(server)
        for server in self.servers:
            while server.applied < len(self.log):
                self._apply_next_entry(server)

    def _invoke(self, session: EnsembleSession) -> int:
        busy = {r.op.process for r in session.queue if not r.is_abandoned}
        free = [p for p in session.processes if p not in busy]
        if not free:
            return 0
        process = self.rng.choice(free)
        f, value, key = self._random_request(session)
        op = self.record(Op(-1, -1, process, "invoke", f, value))
        if key is not None:
            op = self.ops[-1] = _replace_op(op, key=key)
        session.seq += 1
        session.queue.append(EnsembleRequest(op, session.seq))
        return 1

    def _random_request(self, session: EnsembleSession) -> tuple[str, Any, Any]:
        rng = self.rng
        self.value_counter += 1
        if rng.random() < 0.1:
            f = rng.choice(("read", "write"))
            key = rng.randrange(2)
            return f, None if f == "read" else self.value_counter, key
        if rng.random() < self.read_ratio:
            f = rng.choice(("exists", "getData", "getChildren", "getData", "sync"))
            path = self._random_path()
            if f == "sync":
                return f, rng.choice((None, path)), None
            return f, [path, True] if rng.random() < 0.4 else path, None
        roll = rng.random()
        if roll < 0.02:
            return "close", None, None
        if roll < 0.2:
            operations = [self._random_update() for _ in range(rng.choice((2, 3)))]
            if rng.random() < 0.3:
                operations.append(["check", "/nowhere", 0])
            return "multi", operations, None
        f, *value = self._random_update()
        if f == "check":
            return "getData", self._random_path(), None
        return f, value, None

    def _random_update(self) -> list[Any]:
        rng = self.rng
        roll = rng.random()
        path = self._random_path()
        data = self.value_counter * 10 + rng.randrange(10)
        if roll < 0.15:
            return ["create", f"/q{rng.randrange(2)}/s-", data, rng.choice(("s", "es"))]
        if roll < 0.45:
            return ["create", path, data, rng.choice(("", "", "e"))]
        if roll < 0.75:
            return ["setData", path, data, rng.choice((-1, -1, 0, 1))]
        if roll < 0.8:
            return ["check", path, rng.choice((-1, 0))]
        if roll < 0.9:
            parent = f"/q{rng.randrange(2)}"
            if parent in self.leader.znodes and (names := self.leader.children(parent)):
                return ["delete", f"{parent}/{rng.choice(names)}", -1]
        return ["delete", path, rng.choice((-1, -1, 0))]

    def _random_path(self) -> str:
        rng = self.rng
        roll = rng.random()
        if roll < 0.25:
            return f"/q{rng.randrange(2)}"
        top = f"/p{rng.randrange(self.path_count)}"
        return f"{top}/c{rng.randrange(2)}" if roll < 0.45 else top

    # --- the servers

    def _advance_session(self, session: EnsembleSession) -> None:
        """Propose the session's next write, and respond to the requests that are ready."""
        if session.is_moving:
            if session.server.applied < session.min_read_index:
                return
            session.is_moving = False
            self._finish_move(session)
        for request in session.queue:
            if request.log_entry is None and request.outcome is None:
                if request.op.f in ("exists", "getData", "getChildren", "read", "sync"):
                    break
                self._propose(session, request)
                break
        while session.queue and self._try_respond(session, first := session.queue[0]):
            session.queue = [r for r in session.queue if r is not first]
            if self.rng.random() < 0.5:
                break

    def _propose(self, session: EnsembleSession, request: EnsembleRequest) -> None:
        op = request.op
        if op.f == "close":
            request.log_entry = self._append_entry(
                session.id, request.seq, "closeSession", session.id, expired=False
            )
        elif op.f == "write":
            path = f"/k{op.key}"
            if path in self.leader.znodes:
                type_ = "setData"
                value = [path, op.value, -1]
            else:
                type_ = "create"
                value = [path, op.value]
            request.log_entry = self._append_entry(session.id, request.seq, type_, value)
        elif not (self.bug == "acknowledged-then-lost" and self._try_lose_write(session, request)):
            request.log_entry = self._append_entry(session.id, request.seq, op.f, op.value)

    def _try_lose_write(self, session: EnsembleSession, request: EnsembleRequest) -> bool:
        """Acknowledge a setData and lose it in a leader change. Return False if not possible."""
        op = request.op
        index = len(self.log) + 1
        is_up_to_date = session.server.applied == len(self.log)
        is_first = session.queue[:1] == [request]
        if op.f != "setData" or not is_first or not is_up_to_date:
            return False
        position = self.term << 32 | index
        outcome = deepcopy(self.leader).apply(
            op.f, op.value, position, session.id, self.time // 1_000_000
        )
        if outcome.code is not None:
            return False
        self._reply(session, request, "ok", dict(outcome.result), position)
        session.queue = session.queue[1:]
        session.min_read_index = index
        self.term += 1
        self._append_entry(None, 0, "noop", None)
        return True

    def _try_respond(self, session: EnsembleSession, request: EnsembleRequest) -> bool:
        server = session.server
        op = request.op
        entry = request.log_entry
        if entry is not None:
            responds_early = self.bug == "read-passes-own-write"
            if server.applied < entry["index"] and not responds_early:
                return False
            self._respond_to_write(session, request, entry)
            return True
        if op.f == "sync":
            return self._respond_to_sync(session, request)
        if op.f not in ("exists", "getData", "getChildren", "read"):
            return False
        if server.applied < session.min_read_index and self.bug != "sync-not-awaited":
            return False
        self._respond_to_read(session, request)
        return True

    def _respond_to_write(
        self, session: EnsembleSession, request: EnsembleRequest, entry: dict[str, Any]
    ) -> None:
        outcome = self.outcomes[entry["index"] - 1]
        op = request.op
        fields = {
            "node": session.server.name, "session": session.id, "seq": request.seq,
            "position": entry["position"],
        }  # fmt: skip
        if request.is_abandoned:
            return
        if entry["error"] is not None:
            error = entry["error"]
            self.record(_replace_op(op, type="fail", error=error, **fields))
        else:
            value = op.value if op.f == "write" else outcome.result
            self.record(_replace_op(op, type="ok", value=_copy_result(value), **fields))
        if op.f == "close":
            session.queue = session.queue[1:]
            self._replace_session(session)

    def _respond_to_sync(self, session: EnsembleSession, request: EnsembleRequest) -> bool:
        index = len(self.log)
        if self.bug == "sync-local":
            index = session.server.applied
        if index < 1:
            return False
        if self.bug != "sync-raises-nothing":
            session.min_read_index = max(session.min_read_index, index)
        entry = self.log[index - 1]
        self._reply(session, request, "ok", None, entry["position"])
        return True

    def _respond_to_read(self, session: EnsembleSession, request: EnsembleRequest) -> None:
        server = session.server
        op = request.op
        path = op.value[0] if isinstance(op.value, list) else op.value
        watch = isinstance(op.value, list) and op.value[1]
        if op.f == "read":
            path = f"/k{op.key}"
        znode = server.tree.znodes.get(path)
        if watch and (znode is not None or op.f == "exists"):
            watch_key = (path, "child" if op.f == "getChildren" else "data")
            session.watches[watch_key] = (server.applied, znode is not None)
        if op.f == "read":
            self._reply(session, request, "ok", None if znode is None else znode.data)
        elif op.f == "exists":
            self._reply(session, request, "ok", None if znode is None else server.tree.stat(path))
        elif znode is None:
            self._reply(session, request, "fail", "no-node")
        else:
            result = list(server.tree.children(path)) if op.f == "getChildren" else znode.data
            self._reply(session, request, "ok", [result, server.tree.stat(path)])

    def _reply(
        self,
        session: EnsembleSession,
        request: EnsembleRequest,
        type_: str,
        value: Any,
        position: int = -1,
    ) -> None:
        if request.is_abandoned:
            return
        position = session.server.position if position < 0 else position
        if self.bug == "zxid-ahead" and self._is_last_zxid(position) and self.rng.random() < 0.3:
            position += 1
            session.min_read_index = len(self.log) + 1
        if self.bug == "read-moves-back" and request.op.f == "exists" and self.rng.random() < 0.2:
            position = max(position - 3, 1 << 32 | 1)
        outcome = {"value": value} if type_ == "ok" else {"error": value}
        self.record(
            _replace_op(
                request.op, type=type_, **outcome, node=session.server.name, session=session.id,
                seq=request.seq, position=position,
            )
        )  # fmt: skip
        if self.bug == "watch-after-reply":
            self._flush_delayed_events(session)

    def _is_last_zxid(self, position: int) -> bool:
        return position & 0xFFFFFFFF == len(self.log)

    def _apply_next_entry(self, server: EnsembleServer) -> None:
        """Apply the server's next log entry, and fire the watches that it triggers."""
        if server.applied >= len(self.log):
            return
        entry = self.log[server.applied]
        server.applied += 1
        server.position = entry["position"]
        if entry["error"] is not None and not (
            self.bug == "partial-multi" and entry["type"] == "multi"
        ):
            return
        server.tree.changes.clear()
        if self.bug == "skips-entry" and entry["type"] == "setData" and self.rng.random() < 0.1:
            return
        server.tree.apply(
            entry["type"], entry["value"], entry["position"], entry["session"], entry["time"]
        )
        for session in [s for s in self.sessions if s.server is server and not s.is_moving]:
            if entry["type"] == "closeSession" and entry["value"] == session.id:
                self._close_session_at_server(session, entry)
        for path, changes in sorted(server.tree.changes.items()):
            for _, change in changes:
                self._fire_watches(server, path, change, entry["position"])

    def _close_session_at_server(self, session: EnsembleSession, entry: dict[str, Any]) -> None:
        if self.bug != "events-after-close":
            session.watches.clear()
        if entry.get("expired"):
            self._replace_session(session)

    def _fire_watches(self, server: EnsembleServer, path: str, change: str, position: int) -> None:
        sessions = [s for s in self.sessions if s.server is server and not s.is_moving]
        for session in sessions:
            kinds = [("child", {CHILD, DELETED}), ("data", DATA_WATCH_EVENTS)]
            watch_keys = [(path, k) for k, triggers in kinds if change in triggers]
            watch_keys = [watch_key for watch_key in watch_keys if watch_key in session.watches]
            for watch_key in watch_keys:
                if self.bug != "watch-twice":
                    del session.watches[watch_key]
            if watch_keys:
                self._emit_watch_event(session, change, path, position)
        if self.bug == "watch-for-nothing" and self.rng.random() < 0.05 and sessions:
            self._emit_watch_event(sessions[0], "changed", "/p0", position)
        if self.bug == "watch-of-others" and self.rng.random() < 0.05 and sessions:
            self._emit_watch_event(sessions[0], change, path, position)

    def _emit_watch_event(
        self, session: EnsembleSession, change: str, path: str, position: int
    ) -> None:
        if self.bug == "watch-lost" and self.rng.random() < 0.3:
            return
        if self.bug == "watch-wrong-type" and change == "changed":
            change = "deleted"
        event = (change, path, position)
        if self.bug == "watch-after-reply":
            session.delayed_events.append(event)
            return
        if (
            self.bug == "watch-out-of-order"
            and not session.delayed_events
            and self.rng.random() < 0.3
        ):
            session.delayed_events.append(event)
            return
        self._record_watch_event(session, event)
        if self.bug == "watch-out-of-order":
            self._flush_delayed_events(session)

    def _flush_delayed_events(self, session: EnsembleSession) -> None:
        for event in session.delayed_events:
            self._record_watch_event(session, event)
        session.delayed_events = []

    def _record_watch_event(self, session: EnsembleSession, event: tuple[str, str, int]) -> None:
        change, path, position = event
        self.record(
            Op(-1, -1, "watch", "info", "watch", [change, path]),
            node=session.server.name, session=session.id, position=position,
        )  # fmt: skip

    # --- session moves, timeouts and expiry

    def _start_move(self, session: EnsembleSession) -> None:
        if session.is_moving:
            return
        others = [s for s in self.servers if s is not session.server]
        old = session.server
        session.server = self.rng.choice(others)
        if self.bug == "session-moves-back":
            return
        entry = self._append_entry(
            None, 0, "attach", {"session": session.id, "node": session.server.name}
        )
        last_seen = max(old.applied, session.min_read_index)
        session.min_read_index = max(last_seen, entry["index"])
        session.is_moving = True

    def _finish_move(self, session: EnsembleSession) -> None:
        """Fire the watches missed during the move, based on the new server's current tree."""
        server = session.server
        self.record(
            Op(-1, -1, "watch", "info", "session", "moved"),
            node=server.name, session=session.id, position=server.position,
        )  # fmt: skip
        if self.close_indices.get(session.id, len(self.log) + 1) <= server.applied:
            self._replace_session(session)
            return
        missed = []
        for watch_key, (index, existed) in sorted(session.watches.items()):
            path, kind = watch_key
            since = self.log[index - 1]["position"] if index else 0
            znode = server.tree.znodes.get(path)
            if znode is None:
                last = server.tree.last_modified.get(path, (0, ""))[0]
                event = (DELETED, last) if existed else None
            elif not existed:
                event = ("created", znode.czxid)
            elif kind == "child":
                event = (CHILD, znode.pzxid) if znode.pzxid > since else None
            else:
                event = ("changed", znode.mzxid) if znode.mzxid > since else None
            if event is not None:
                missed.append((event[1], event[0], watch_key))
        delivered: set[Any] = set()
        for position, change, watch_key in sorted(missed):
            del session.watches[watch_key]
            if (
                position,
                change,
                watch_key[0],
            ) not in delivered and self.bug != "watch-lost-on-move":
                self._emit_watch_event(session, change, watch_key[0], position)
            delivered.add((position, change, watch_key[0]))

    def _time_out(self, session: EnsembleSession) -> None:
        """Time out pending requests. If any is a write, the client abandons the session."""
        if not session.queue:
            return
        rng = self.rng
        reads = ("exists", "getData", "getChildren", "read", "sync")
        if all(r.op.f in reads for r in session.queue):
            request = session.queue[0]
            if not request.is_abandoned:
                self.record(_replace_op(request.op, type="fail", error="timeout"))
                request.is_abandoned = True
            return
        is_lost = False  # Losing a write also loses the session's later writes.
        for request in session.queue:
            if request.is_abandoned:
                continue
            kind = "fail" if request.op.f in reads else "info"
            fields = {"session": session.id, "seq": request.seq}
            self.record(_replace_op(request.op, type=kind, error="timeout", **fields))
            if kind == "info":
                session.processes.remove(request.op.process)
                session.processes.append(self._new_process())
            if request.log_entry is None and kind == "info":
                is_lost = rng.random() < 0.4 or (is_lost and self.bug != "passes-lost-write")
                if not is_lost:
                    self.abandoned_writes.append((session, request))
        session.queue = []
        self._replace_session(session)

    def _propose_abandoned_write(self) -> None:
        """Propose a timed-out write late, and expire its session after the last one."""
        session, request = self.abandoned_writes.pop(0)
        later = [r for s, r in self.abandoned_writes if s is session]
        self._propose(session, request)
        if not later and session.id not in self.close_indices:
            self._append_entry(None, 0, "closeSession", session.id, expired=True)

    def _expire_session(self, session: EnsembleSession) -> None:
        if session.id not in self.close_indices and not session.is_moving and not session.queue:
            self._append_entry(None, 0, "closeSession", session.id, expired=True)

    def _replace_session(self, session: EnsembleSession) -> None:
        """Complete the session's pending requests with an error, and open a new session."""
        if session.is_closed:
            return
        session.is_closed = True
        if self.bug != "events-after-close":
            self.sessions.remove(session)
        for request in session.queue:
            if not request.is_abandoned:
                reads = ("exists", "getData", "getChildren", "read", "sync")
                kind = "fail" if request.op.f in reads else "info"
                self.record(_replace_op(request.op, type=kind, error="session-expired"))
                if kind == "info":
                    session.processes.remove(request.op.process)
                    session.processes.append(self._new_process())
        session.queue = []
        processes = session.processes
        session.processes = []
        self._open_session(processes)

    def history(self, *, dumps: bool = True) -> History:
        """Return the recorded history, with each server's log if `dumps` is set."""
        states = {name: NodeState(list(self.log), None, "") for name in NODES}
        return History(self.ops, node_states=states if dumps else None)


def _replace_op(op: Op, **fields: Any) -> Op:
    from msgspec.structs import replace

    return replace(op, **fields)


def _copy_result(value: Any) -> Any:
    if isinstance(value, dict):
        return dict(value)
    return [_copy_result(v) for v in value] if isinstance(value, list) else value
