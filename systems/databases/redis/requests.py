"""Convert an operation to Redis commands, and their replies to its result, without any I/O.

spellings.py has the commands, and explains their placeholders.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple
from zlib import crc32

from msgspec import json

from weaklink.harness.clients.stored_values import (
    decode_register_or_list,
    decode_stored_value,
    sort_elements,
)
from weaklink.harness.history.op import Op
from weaklink.systems.databases.redis.connection import Command
from weaklink.systems.databases.redis.spellings import (
    AFTER_WRITE,
    APPEND,
    DATABASE,
    DELETE,
    HASH,
    HASH_SET,
    READ,
    SET_TYPE,
    SIZE,
    VALUE_TYPE,
    WRITE,
    CommandTemplate,
    ReplyDecoder,
)
from weaklink.systems.databases.spellings import OperationSpellings, Step

# The script that runs a request replaces this prefix of an argument with the previous reply. No
# JSON text starts with it.
PREVIOUS_REPLY = b"$reply"
AFTER_WRITE_RATIO = 0.25  # Some of those commands copy a whole collection.
_STEPS = {
    "read": READ,
    "elements": READ,
    "r": READ,
    "write": WRITE,
    "add": WRITE,
    "w": WRITE,
    "append": APPEND,
    "delete": DELETE,
    "remove": DELETE,
    "d": DELETE,
}
_SET_OPERATIONS = ("add", "remove", "elements")
_CONSTANTS = {"ttl": 10 * 365 * 86_400, "deadline": 4_102_444_800, "all": 100_000_000}


class KeyLocation(NamedTuple):
    """Where one of a workload's keys is stored.

    Attributes:
        name: The workload's key after "k" for a register, "t" in transactions, or "s" for a set.
        type: The spelling that names the data type.
        key: The Redis key.
        database: The number of the logical database.
    """

    name: str
    type: str
    key: str
    database: int

    @property
    def is_set(self) -> bool:
        """Whether the workload uses the key as a set."""
        return self.name.startswith("s")


def locate_key(name: str, spellings: OperationSpellings) -> KeyLocation:
    """Return the location of the key with this `KeyLocation.name`."""
    step = SET_TYPE if name.startswith("s") else VALUE_TYPE
    data_type = spellings.choose_for_key(step, name).name
    key = f"h{name[:-1]}" if data_type == HASH else name
    databases = spellings.choose_for_key(DATABASE, key).payload
    database = databases[crc32(key.encode()) % len(databases)]
    return KeyLocation(name, data_type, key, database)


def encode_value(location: KeyLocation, value: Any, spellings: OperationSpellings) -> bytes:
    """Return a value as JSON, perhaps padded with spaces. Equal values of a key get equal texts."""
    text = json.encode(value)
    pad = spellings.choose_for_key(SIZE, location.name).payload
    return pad(text, crc32(location.name.encode() + text), location.is_set)


class _Read(NamedTuple):
    position: int  # Of the command whose reply has the result.
    location: KeyLocation
    decode: ReplyDecoder


class RedisRequest:
    """The commands that must run atomically for one operation.

    Attributes:
        commands: The commands. They start and end in `database`.
        database: The logical database that the connection must have selected.
        locations: The workload's keys that they use.
        keys: All Redis keys that they use, which a script must declare.
    """

    def __init__(
        self, steps: Sequence[tuple[str, KeyLocation, Any]], spellings: OperationSpellings
    ) -> None:
        """Choose the commands for `steps`, each the name of an operation, a key and a value."""
        self._spellings = spellings
        self._reads: list[_Read] = []
        self.commands: list[Command] = []
        self.locations = [location for _, location, _ in steps]
        self.keys: set[str] = set()
        self.database = self.locations[0].database if steps else 0

        selected = self.database
        for f, location, value in steps:
            if location.database != selected:
                selected = location.database
                self.commands.append(["SELECT", selected])
            self._add_operation(f, location, value)
        if selected != self.database:
            self.commands.append(["SELECT", self.database])

    @classmethod
    def from_op(cls, op: Op, spellings: OperationSpellings) -> RedisRequest:
        """Return the request for any operation but `cas`."""
        if op.f == "txn":
            steps = [(f, locate_key(f"t{key}", spellings), value) for f, key, value in op.value]
            return cls(steps, spellings)
        prefix = "s" if op.f in _SET_OPERATIONS else "k"
        return cls([(op.f, locate_key(f"{prefix}{op.key}", spellings), op.value)], spellings)

    @property
    def needs_script(self) -> bool:
        """Whether a command uses the reply to another."""
        return any(
            isinstance(word, bytes) and word.startswith(PREVIOUS_REPLY)
            for command in self.commands
            for word in command
        )

    def decode_reads(self, replies: Sequence[Any]) -> list[Any]:
        """Return the result of each read, given the replies to all commands."""
        if len(replies) != len(self.commands):
            raise ValueError(f"expected {len(self.commands)} replies, got {len(replies)}")
        results = []
        for position, location, decode in self._reads:
            texts = decode(replies[position], location.name)
            if location.is_set:
                results.append(sort_elements(decode_stored_value(text.encode()) for text in texts))
            else:
                results.append(decode_pieces(texts))
        return results

    def _add_operation(self, f: str, location: KeyLocation, value: Any) -> None:
        step = _STEPS[f]
        text = b"" if step is READ else encode_value(location, value, self._spellings)
        if step is APPEND:
            text = b"," + text
        self._add_step(step, location, text)
        if step in (WRITE, APPEND) and self._spellings.rng.random() < AFTER_WRITE_RATIO:
            self._add_step(AFTER_WRITE, location, text)

    def _add_step(self, step: Step[CommandTemplate], location: KeyLocation, text: bytes) -> None:
        possible = [
            spelling for spelling in step.spellings if location.type in spelling.payload.types
        ]
        template = self._spellings.choose(step, among=possible).payload
        placeholders = self._make_placeholders(location, text)
        for command in filter(None, template.commands.split("; ")):
            if command.startswith("<"):
                self._add_step(_STEPS[command.strip("<>")], location, text)
                continue
            words = command.split()
            self.keys.update(placeholders[word] for word in words if word in ("key", "temp"))
            self.commands.append([placeholders.get(word, word) for word in words])
        if step is READ:
            self._reads.append(_Read(len(self.commands) - 1, location, template.decode))

    def _make_placeholders(self, location: KeyLocation, text: bytes) -> dict[str, Any]:
        rng = self._spellings.rng
        token = f"x{rng.getrandbits(64):x}"
        return {
            **_CONSTANTS,
            "key": location.key,
            "database": location.database,
            "field": text if location.type == HASH_SET else location.name,
            "value": 0 if location.type == HASH_SET else text,
            "temp": f"temp:{token}",
            "token": token,
            "number": rng.randint(1, 80),
            "reply": PREVIOUS_REPLY,
            "reply+value": PREVIOUS_REPLY + text,
            "reply:value": PREVIOUS_REPLY + b":" + text,
        }


def decode_pieces(pieces: Sequence[str]) -> Any:
    """Decode a register or a list. Pieces that no client could have written stay as they are.

    >>> [decode_pieces(pieces) for pieces in ([], ["5"], [",5", ",6"], ["5", "6"])]
    [None, 5, [5, 6], ['5', '6']]
    """
    if not pieces:
        return None
    if len(pieces) > 1 and not all(piece.startswith(",") for piece in pieces):
        return list(pieces)
    return decode_register_or_list("".join(pieces))
