"""How the workload `same-state` sends commands to Redis and Valkey, and reads their dumps."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence
from itertools import cycle
from random import Random
from typing import Any

from msgspec import convert

from weaklink.harness.history.op import invoke
from weaklink.harness.interfaces.same_state import (
    COMMAND,
    Case,
    CaseBatch,
    CaseRequest,
    CaseSupplier,
    Exchange,
    RequestDialect,
)
from weaklink.systems.databases.redis.command_docs import CommandGrammar
from weaklink.systems.databases.redis.command_generator import CommandGenerator, DrawnCommand
from weaklink.systems.databases.redis.connection import Command
from weaklink.systems.databases.redis.dump import (
    EXPIRES,
    FIELDS_EXPIRE,
    PRODUCER_IDS,
    PRODUCER_LIMITS,
)
from weaklink.systems.databases.redis.raw_commands import (
    BACKGROUND,
    LIST_COMMANDS,
    PIPELINE,
    TRY_COMMANDS,
    list_commands,
)

CASES_PER_BATCH = 250
# The generator learns from other sequences: in several steps at first, and then in one a round.
SEQUENCES_PER_STEP = 100
FIRST_TRAINING_STEPS = 8
# What expires this soon is not compared, because a clock may have been ahead during an episode.
EXPIRY_MARGIN_MS = 10_000
WAIT_TIMEOUT_MS = 500
MAX_CLEAR_ATTEMPTS = 5
# It records a producer's ID as of any time, so no dump shows when the stream will forget that ID.
_BACKDATING_COMMAND = "XIDMPRECORD"
_CALL_SCRIPT = "return redis.pcall(unpack(ARGV))"
_TYPES = ("string", "list", "set", "hash", "zset", "stream", "array", "library")
# A difference in one of these brings about differences in the other members of an entry.
_LEADING_MEMBERS = ("groups", "pending", "last ID")
_PAUSE = CaseRequest(f=COMMAND, value=["BLPOP", "weaklink:absent", "0.06"])  # Short lifetimes end.


def _make_rewrite(preamble: str) -> CaseRequest:
    commands = [["CONFIG", "SET", "aof-use-rdb-preamble", preamble], ["BGREWRITEAOF"]]
    return CaseRequest(f=PIPELINE, value=commands)


# What interrupts the cases of a batch. It decides what a restart loads: the commands themselves,
# commands that recreate the data, or a snapshot.
_INTERLUDES = (_PAUSE, _make_rewrite("no"), _PAUSE, _make_rewrite("yes"))


class RedisDialect(RequestDialect):
    """Sends each case as a pipeline, and lets the primary confirm its `replicas`' progress."""

    def __init__(self, replicas: int) -> None:
        self._replicas = replicas
        self._oldest_write_ms = 0  # No data of a case is older than this.

    def create_source(self, rng: Random) -> CaseSupplier:
        """Return a source of commands that follow the server's `COMMAND DOCS`."""
        return GeneratedCases(self, rng)

    def check_request(self, request: CaseRequest) -> str:
        """Return what is wrong with the words of a `command` or a `pipeline`, or ""."""
        if request.f == COMMAND and not _is_command(request.value):
            return 'expected a list of strings and numbers, such as [SET, "k{case}", 1]'
        if request.f == PIPELINE:
            commands = request.value
            if not (isinstance(commands, list) and commands and all(map(_is_command, commands))):
                return 'expected a list of commands, such as [[MULTI], [INCR, "k{case}"], [EXEC]]'
        return ""

    def merge_requests(self, requests: Sequence[CaseRequest]) -> Sequence[CaseRequest]:
        """Return one pipeline, which needs only one round trip and one sync."""
        if len(requests) < 2 or not all(map(_has_commands, requests)):
            return requests
        commands = [each for request in requests for each in _list_commands(request)]
        return [CaseRequest(f=PIPELINE, value=commands)]

    def await_replicas(self) -> Exchange[bool | None]:
        """Return whether all replicas have confirmed a write that follows all others."""
        commands = [["INCR", "weaklink:quiet"], ["WAIT", self._replicas, WAIT_TIMEOUT_MS]]
        call = yield invoke(PIPELINE, commands)
        return call.is_ok and isinstance(call.result[1], int) and call.result[1] >= self._replicas

    def find_volatile(self) -> Exchange[Callable[[Any], bool] | None]:
        """Return a test for the keys of which something has expired by now, or is about to."""
        call = yield invoke(PIPELINE, [["TIME"]])
        if not call.is_ok:
            return None
        horizon_ms = _to_ms(call.result[0]) + EXPIRY_MARGIN_MS
        oldest_write_ms = self._oldest_write_ms
        return lambda entry: _find_first_expiry(entry, oldest_write_ms) <= horizon_ms

    def clear(self) -> Exchange[None]:
        """Delete all keys, including any that only a replica has."""
        for _ in range(MAX_CLEAR_ATTEMPTS):
            call = yield invoke(PIPELINE, [["FLUSHALL"], ["TIME"]])
            if call.is_ok:
                self._oldest_write_ms = _to_ms(call.result[1])
                return

    def name_request(self, request: CaseRequest) -> str:
        """Return the name of the request's last command, however that was sent."""
        if not _has_commands(request):
            return request.f
        words = _unwrap(_list_commands(request))
        has_subcommand = len(words) > 2 and words[0].upper() in ("XGROUP", "FUNCTION")
        return " ".join(words[: 2 if has_subcommand else 1]).upper()

    def format_request(self, request: CaseRequest) -> str:
        """Return the commands as one would type them."""
        if not _has_commands(request):
            return super().format_request(request)
        return "; ".join(" ".join(map(_quote, command)) for command in _list_commands(request))

    def name_part(self, path: str, expected: Any, actual: Any) -> str:
        """Return the key's type, and what differs if that is not its value."""
        entries = [entry for entry in (expected, actual) if entry]
        kind = next((name for name in _TYPES if name in entries[0]), "key")
        if len(entries) == 1 or expected.get(kind) != actual.get(kind):
            return kind
        names = sorted(expected.keys() | actual.keys())
        changed = [name for name in names if expected.get(name) != actual.get(name)]
        return f"{kind}: {min(changed, key=_rank_member)}"


def _rank_member(name: str) -> int:
    return _LEADING_MEMBERS.index(name) if name in _LEADING_MEMBERS else len(_LEADING_MEMBERS)


def _is_command(value: Any) -> bool:
    if not isinstance(value, list) or value in ([], [BACKGROUND]):
        return False
    return all(type(word) in (str, int, float) for word in value)


def _has_commands(request: CaseRequest) -> bool:
    return request.f in (COMMAND, PIPELINE)


def _list_commands(request: CaseRequest) -> Sequence[Command]:
    return list_commands(request.f, request.value)


def _unwrap(commands: Sequence[Command]) -> list[str]:
    """Return the last command, without the transaction, script or connection around it."""
    texts = [list(map(str, command)) for command in commands]
    words = next((each for each in reversed(texts) if each[0].upper() != "EXEC"), texts[-1])
    if words[0] == BACKGROUND:
        return words[1:]
    return words[3:] if words[1:2] == [_CALL_SCRIPT] and words[3:] else words


def _quote(word: Any) -> str:
    text = str(word)
    return text if text and " " not in text else shlex.quote(text)


def _to_ms(time_reply: Sequence[str]) -> int:
    seconds, microseconds = map(int, time_reply)
    return seconds * 1000 + microseconds // 1000


def _find_first_expiry(entry: Any, oldest_write_ms: int) -> float:
    if entry is None:
        return float("inf")
    times = [entry.get(EXPIRES, float("inf")), *entry.get(FIELDS_EXPIRE, {}).values()]
    if entry.get(PRODUCER_IDS):  # A stream does not say when it forgets them.
        times.append(oldest_write_ms + 1000 * entry[PRODUCER_LIMITS][0])
    return float(min(times))


class GeneratedCases:
    """Draws cases from the commands that the server describes."""

    def __init__(self, dialect: RedisDialect, rng: Random) -> None:
        self._dialect = dialect
        self._rng = rng
        self._generator: CommandGenerator | None = None
        self._interludes = cycle(_INTERLUDES)

    def prepare(self) -> Exchange[str]:
        """Read the grammars once, and each time learn more about the values that work."""
        steps = 1
        if self._generator is None:
            call = yield invoke(LIST_COMMANDS)
            if not (call.is_ok and call.result):
                return "the server did not describe its commands (COMMAND DOCS needs version 7.0)"
            commands = convert(call.result, list[CommandGrammar])
            commands = [command for command in commands if command.name != _BACKDATING_COMMAND]
            self._generator = CommandGenerator(commands, self._rng)
            steps = FIRST_TRAINING_STEPS
        for _ in range(steps):
            yield from self._train(self._generator)
            yield from self._dialect.clear()
        return ""

    def _train(self, generator: CommandGenerator) -> Exchange[None]:
        for number, sequence in enumerate(generator.draw_sequences(SEQUENCES_PER_STEP, focus=1)):
            request = CaseRequest(f=TRY_COMMANDS, value=[command.words for command in sequence])
            call = yield request.to_invocation(number)
            if not call.is_ok or len(call.result) != len(sequence):
                return
            generator.learn(sequence, call.result)

    def draw_batch(self) -> CaseBatch:
        """Return new cases, which one shared request interrupts."""
        assert self._generator is not None
        interlude = next(self._interludes)
        cases = []
        for sequence in self._generator.draw_sequences(CASES_PER_BATCH, focus=0.4):
            requests = list(map(self._wrap, sequence))
            ends = (0, len(requests))
            split = self._rng.choice((*ends, self._rng.randint(*ends)))
            cases.append((*requests[:split], interlude, *requests[split:]))
        return CaseBatch(cases, [interlude])

    def draw_traffic(self) -> Case:
        """Return a plain write. Other workloads test what happens to requests during faults."""
        return (CaseRequest(f=COMMAND, value=["INCR", "weaklink:traffic"]),)

    def _wrap(self, command: DrawnCommand) -> CaseRequest:
        """Choose how to send a command. Each way has its own code for replication."""
        words = command.words
        may_block = "blocking" in command.grammar.flags  # It does not in a transaction.
        chance = self._rng.random()
        if may_block and chance < 0.2:
            return CaseRequest(f=COMMAND, value=[BACKGROUND, *words])
        if may_block or chance < 0.05:
            return CaseRequest(f=PIPELINE, value=[["MULTI"], words, ["EXEC"]])
        if chance < 0.1:
            return CaseRequest(f=COMMAND, value=["EVAL", _CALL_SCRIPT, "0", *words])
        return CaseRequest(f=COMMAND, value=words)
