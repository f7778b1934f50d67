"""The equivalent commands for each operation on Redis and Valkey, from their command references.

A register or a list is a text, to which `append` adds a piece. Each data type can store one, in a
string or in pieces. A set is a collection of texts, for which `write` adds an element, `delete`
removes one, and `read` returns all.

The commands of a spelling run atomically. In them, these lowercase words are placeholders:

- `key`, `database`: the Redis key, and the number of its logical database.
- `value`: the text to write, to append, or to add to a set.
- `field`: the field of a hash, which is the register's name or the set's element.
- `temp`: a key that does not exist, and must not exist afterwards.
- `token`: a unique word. `number`: a random integer from 1 to 80.
- `ttl`, `deadline`: a duration and a Unix time in seconds, which no run reaches.
- `all`: a count that exceeds the size of any collection.
- `reply`: the reply to the previous command, which takes a script. `reply+value` is both together,
  and `reply:value` has a colon between them.
- `<delete>`, `<append>`: any spelling of that step.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

from weaklink.harness.interfaces.features import Spelling
from weaklink.systems.databases.redis.connection import pair_fields


class Since(NamedTuple):
    """The first version of each server that has a feature: "" for all, and None for none."""

    redis: str | None = ""
    valkey: str | None = ""

    def get_version(self, server: str) -> str | None:
        """Return the version for the system name `server`."""
        return self.redis if server == "redis" else self.valkey


ALWAYS = Since()
REDIS_7 = Since("7.0", "")  # Valkey is a fork of Redis 7.2.
FIELD_EXPIRY = Since("7.4", "9.0")
FIELD_EXPIRY_OPTIONS = Since("8.0", "9.0")
_STREAM_DELETION = Since("8.2", None)
_REDIS_8_4 = Since("8.4", None)
_ARRAYS = Since("8.8", None)

# The data types that can store a register or a list.
STRING = "string-value"
HASH = "hash-value"
LIST = "list-value"
ZSET = "sorted-set-value"
STREAM = "stream-value"
ARRAY = "array-value"
# Those that can store a set. Not a vector set, which cannot be rewritten to an append-only file
# with the safe setting `aof-use-rdb-preamble no` (https://github.com/redis/redis/pull/15436).
SET = "plain-set"
HASH_SET = "hash-set"
LIST_SET = "list-set"
SORTED_SET = "sorted-set"

_WHOLE_KEYS = (STRING, LIST, ZSET, STREAM, ARRAY)  # Several registers share a hash.
_HASHES = (HASH, HASH_SET)
_LISTS = (LIST, LIST_SET)
_ALL_TYPES = (*_WHOLE_KEYS, *_HASHES, SET, LIST_SET, SORTED_SET)

# Converts the reply to a read, and the `field`, to the pieces of a text or the elements of a set.
ReplyDecoder = Callable[[Any, str], Sequence[str]]


def _decode_array(reply: Any, field: str) -> Sequence[str]:
    if not isinstance(reply, list):
        raise TypeError(f"expected an array, got {reply!r}")
    return reply


def _decode_string(reply: Any, field: str) -> Sequence[str]:
    return [] if reply is None else [reply]


def _decode_only_item(reply: Any, field: str) -> Sequence[str]:
    (item,) = reply
    return _decode_string(item, field)


def _decode_field(reply: Any, field: str) -> Sequence[str]:
    return _decode_string(pair_fields(reply).get(field), field)


def _decode_scan(reply: Any, field: str) -> Sequence[str]:
    cursor, items = reply
    if cursor != "0":
        raise ValueError(f"the scan stopped at the cursor {cursor}")
    return _decode_array(items, field)


def _decode_scanned_names(reply: Any, field: str) -> Sequence[str]:
    return _decode_scan(reply, field)[::2]


def _decode_members(reply: Any, field: str) -> Sequence[str]:
    return [member.partition(":")[2] or member for member in reply]


def _decode_reversed_members(reply: Any, field: str) -> Sequence[str]:
    return _decode_members(reply[::-1], field)


def _decode_entries(reply: Any, field: str) -> Sequence[str]:
    return [piece for _, fields in reply for piece in fields[1::2]]


def _decode_reversed_entries(reply: Any, field: str) -> Sequence[str]:
    return _decode_entries(reply[::-1], field)


def _decode_only_stream(reply: Any, field: str) -> Sequence[str]:
    if reply is None:
        return []
    ((_, entries),) = reply
    return _decode_entries(entries, field)


def _decode_indexed_items(reply: Any, field: str) -> Sequence[str]:
    return [item for _, item in reply]


class CommandTemplate(NamedTuple):
    """A spelling that is a list of commands. The first one for each data type is its default.

    Attributes:
        name: The name of the spelling.
        types: The data types to which it applies.
        commands: The commands, separated by semicolons.
        since: The servers that have them.
        decode: For a read, converts the reply to the last command.
    """

    name: str
    types: Sequence[str]
    commands: str
    since: Since = ALWAYS
    decode: ReplyDecoder = _decode_array


_WRITES = (
    CommandTemplate("set", [STRING], "SET key value"),
    CommandTemplate("set-get", [STRING], "SET key value GET"),
    CommandTemplate("set-xx", [STRING], "SET key token NX; SET key value XX"),
    CommandTemplate("set-exat", [STRING], "SET key value EXAT deadline"),
    CommandTemplate("set-keepttl", [STRING], "SET key value KEEPTTL"),
    CommandTemplate("setex", [STRING], "SETEX key ttl value"),
    CommandTemplate("setnx", [STRING], "<delete>; SETNX key value"),
    CommandTemplate("getset", [STRING], "GETSET key value"),
    CommandTemplate("mset", [STRING], "MSET key token key value"),
    CommandTemplate("msetex", [STRING], "MSETEX 1 key value EX ttl", Since("8.4", "9.1")),
    CommandTemplate("bitop", [STRING], "SET temp value; BITOP OR key temp; DEL temp"),
    CommandTemplate("rename-over", [STRING], "SET temp value; RENAME temp key"),
    CommandTemplate("hset", _HASHES, "HSET key field value"),
    CommandTemplate("hsetnx", _HASHES, "<delete>; HSETNX key field value"),
    CommandTemplate(
        "hsetex", _HASHES, "HSETEX key EX ttl FIELDS 1 field value", FIELD_EXPIRY_OPTIONS
    ),
    CommandTemplate(
        "hsetex-keepttl", _HASHES, "HSETEX key KEEPTTL FIELDS 1 field value", FIELD_EXPIRY_OPTIONS
    ),
    CommandTemplate("delete-and-append", (*_WHOLE_KEYS, HASH), "<delete>; <append>"),
    CommandTemplate("lpush-ltrim", [LIST], "LPUSH key value; LTRIM key 0 0"),
    CommandTemplate(
        "sort-store", [LIST], "RPUSH temp value; SORT temp BY nosort STORE key; DEL temp"
    ),
    CommandTemplate(
        "zrangestore",
        [ZSET],
        "ZCARD temp; ZADD temp 0 reply:value; ZRANGESTORE key temp 0 -1; DEL temp",
    ),
    CommandTemplate("xadd-maxlen", [STREAM], "XADD key MAXLEN 1 * v value"),
    CommandTemplate("xadd-xtrim", [STREAM], "XADD key * v value; XTRIM key MINID reply"),
    CommandTemplate("sadd", [SET], "SADD key value"),
    CommandTemplate("smove-in", [SET], "SADD temp value; SMOVE temp key value"),
    CommandTemplate("sunionstore", [SET], "SADD temp value; SUNIONSTORE key key temp; DEL temp"),
    CommandTemplate("hincrby", [HASH_SET], "HINCRBY key field 1"),
    CommandTemplate("hincrbyfloat", [HASH_SET], "HINCRBYFLOAT key field 0.1"),
    CommandTemplate("lpush", [LIST_SET], "LPUSH key value"),
    CommandTemplate("append-element", [LIST_SET], "<append>"),
    CommandTemplate("zadd", [SORTED_SET], "ZADD key number value"),
    CommandTemplate("zadd-gt", [SORTED_SET], "ZADD key 0 value; ZADD key GT number value"),
    CommandTemplate("geoadd", [SORTED_SET], "GEOADD key number number value"),
    CommandTemplate(
        "zunionstore", [SORTED_SET], "ZADD temp number value; ZUNIONSTORE key 2 key temp; DEL temp"
    ),
)
_APPENDS = (
    CommandTemplate("append", [STRING], "APPEND key value"),
    CommandTemplate("setrange", [STRING], "STRLEN key; SETRANGE key reply value"),
    CommandTemplate("get-and-set", [STRING], "GET key; SET key reply+value"),
    CommandTemplate("hget-and-hset", [HASH], "HGET key field; HSET key field reply+value"),
    CommandTemplate("rpush", _LISTS, "RPUSH key value"),
    CommandTemplate("lset", _LISTS, "RPUSH key token; LSET key -1 value"),
    CommandTemplate(
        "linsert", _LISTS, "RPUSH key token; LINSERT key AFTER token value; LREM key -1 token"
    ),
    CommandTemplate("lmove", _LISTS, "RPUSH temp value; LMOVE temp key LEFT RIGHT"),
    CommandTemplate("lmove-rotate", _LISTS, "LPUSH key value; LMOVE key key LEFT RIGHT"),
    CommandTemplate(
        "blmove", _LISTS, "RPUSH temp value; BLMOVE temp key LEFT RIGHT 1", Since("7.2", "")
    ),
    CommandTemplate("zadd-last", [ZSET], "ZCARD key; ZADD key reply reply:value"),
    CommandTemplate("zincrby", [ZSET], "ZCARD key; ZINCRBY key reply reply:value"),
    CommandTemplate("xadd", [STREAM], "XADD key * v value"),
    CommandTemplate("xdel", [STREAM], "XADD key * v token; XDEL key reply; XADD key * v value"),
    CommandTemplate(
        "xdelex",
        [STREAM],
        "XADD key * v value; XADD key * v token; XDELEX key DELREF IDS 1 reply",
        _STREAM_DELETION,
    ),
    CommandTemplate(
        "xadd-idmp",
        [STREAM],
        "XADD key IDMP p token * v value; XADD key IDMP p token * v value",
        Since("8.6", None),
    ),
    CommandTemplate("arset", [ARRAY], "ARLEN key; ARSET key reply value", _ARRAYS),
    CommandTemplate(
        "arinsert", [ARRAY], "ARLEN key; ARSEEK key reply; ARINSERT key value", _ARRAYS
    ),
)
_DELETES = (
    CommandTemplate("del", _WHOLE_KEYS, "DEL key"),
    CommandTemplate("unlink", _WHOLE_KEYS, "UNLINK key"),
    CommandTemplate("expire-now", _WHOLE_KEYS, "EXPIRE key 0"),
    CommandTemplate("pexpireat-past", _WHOLE_KEYS, "PEXPIREAT key 1"),
    CommandTemplate("set-expired", _WHOLE_KEYS, "SET key token PXAT 1"),
    CommandTemplate(
        "restore-expired",
        _WHOLE_KEYS,
        "SET temp token; DUMP temp; RESTORE key 1 reply REPLACE ABSTTL; DEL temp",
    ),
    CommandTemplate("store-empty", _WHOLE_KEYS, "SUNIONSTORE key temp"),
    CommandTemplate("getdel", [STRING], "GETDEL key"),
    CommandTemplate("getex-past", [STRING], "GETEX key PXAT 1"),
    CommandTemplate("delex", [STRING], "GET key; DELEX key IFEQ reply", _REDIS_8_4),
    CommandTemplate("delifeq", [STRING], "GET key; DELIFEQ key reply", Since(None, "9.0")),
    CommandTemplate("hdel", _HASHES, "HDEL key field"),
    CommandTemplate("hgetdel", _HASHES, "HGETDEL key FIELDS 1 field", Since("8.0", "9.1")),
    CommandTemplate("hexpire-now", _HASHES, "HEXPIRE key 0 FIELDS 1 field", FIELD_EXPIRY),
    CommandTemplate(
        "hgetex-past", _HASHES, "HGETEX key PXAT 1 FIELDS 1 field", FIELD_EXPIRY_OPTIONS
    ),
    CommandTemplate(
        "hsetex-expired", _HASHES, "HSETEX key PXAT 1 FIELDS 1 field 0", FIELD_EXPIRY_OPTIONS
    ),
    CommandTemplate("ltrim", [LIST], "LTRIM key 1 0"),
    CommandTemplate("lpop", [LIST], "LPOP key all"),
    CommandTemplate("lmpop", [LIST], "LMPOP 2 temp key RIGHT COUNT all", REDIS_7),
    CommandTemplate("zremrangebyrank", [ZSET], "ZREMRANGEBYRANK key 0 -1"),
    CommandTemplate("zremrangebyscore", [ZSET], "ZREMRANGEBYSCORE key -inf +inf"),
    CommandTemplate("zpopmin", [ZSET], "ZPOPMIN key all"),
    CommandTemplate("zmpop", [ZSET], "ZMPOP 2 temp key MAX COUNT all", REDIS_7),
    CommandTemplate("xtrim", [STREAM], "XTRIM key MAXLEN 0"),
    CommandTemplate("ardelrange", [ARRAY], "ARDELRANGE key 0 all", _ARRAYS),
    CommandTemplate("srem", [SET], "SREM key value"),
    CommandTemplate("smove-out", [SET], "SMOVE key temp value; DEL temp"),
    CommandTemplate("sdiffstore", [SET], "SADD temp value; SDIFFSTORE key key temp; DEL temp"),
    CommandTemplate("lrem", [LIST_SET], "LREM key 0 value"),
    CommandTemplate("zrem", [SORTED_SET], "ZREM key value"),
    CommandTemplate(
        "zdiffstore", [SORTED_SET], "ZADD temp 0 value; ZDIFFSTORE key 2 key temp; DEL temp"
    ),
)
# Replicas must accept these, so none has a command that can write.
_READS = (
    CommandTemplate("get", [STRING], "GET key", decode=_decode_string),
    CommandTemplate("mget", [STRING], "MGET key", decode=_decode_only_item),
    CommandTemplate("hget", [HASH], "HGET key field", decode=_decode_string),
    CommandTemplate("hmget", [HASH], "HMGET key field", decode=_decode_only_item),
    CommandTemplate("hgetall", [HASH], "HGETALL key", decode=_decode_field),
    CommandTemplate("lrange", _LISTS, "LRANGE key 0 -1"),
    CommandTemplate("sort-ro", _LISTS, "SORT_RO key BY nosort", REDIS_7),
    CommandTemplate("zrange", [ZSET], "ZRANGE key 0 -1", decode=_decode_members),
    CommandTemplate(
        "zrange-byscore",
        [ZSET],
        "ZRANGE key +inf -inf BYSCORE REV",
        decode=_decode_reversed_members,
    ),
    CommandTemplate("zunion", [ZSET], "ZUNION 1 key", decode=_decode_members),
    CommandTemplate("xrange", [STREAM], "XRANGE key - +", decode=_decode_entries),
    CommandTemplate("xrevrange", [STREAM], "XREVRANGE key + -", decode=_decode_reversed_entries),
    CommandTemplate("xread", [STREAM], "XREAD STREAMS key 0", decode=_decode_only_stream),
    CommandTemplate("arscan", [ARRAY], "ARSCAN key 0 all", _ARRAYS, _decode_indexed_items),
    CommandTemplate("smembers", [SET], "SMEMBERS key"),
    CommandTemplate("sinter", [SET], "SINTER key key"),
    CommandTemplate("sunion", [SET], "SUNION key temp"),
    CommandTemplate("srandmember", [SET], "SRANDMEMBER key all"),
    CommandTemplate("sscan", [SET], "SSCAN key 0 COUNT all", decode=_decode_scan),
    CommandTemplate("hkeys", [HASH_SET], "HKEYS key"),
    CommandTemplate("hrandfield", [HASH_SET], "HRANDFIELD key all"),
    CommandTemplate("hscan", [HASH_SET], "HSCAN key 0 COUNT all", decode=_decode_scanned_names),
    CommandTemplate("zrangebyscore", [SORTED_SET], "ZRANGEBYSCORE key -inf +inf"),
    CommandTemplate("zscan", [SORTED_SET], "ZSCAN key 0 COUNT all", decode=_decode_scanned_names),
)
# These follow some writes, so the key exists. The logical database 9 is reserved for them.
_AFTER_WRITES = (
    CommandTemplate("write-only", _ALL_TYPES, ""),
    CommandTemplate("expire", _ALL_TYPES, "EXPIRE key ttl"),
    CommandTemplate("persist", _ALL_TYPES, "EXPIREAT key deadline; PERSIST key"),
    CommandTemplate("rename", _ALL_TYPES, "RENAME key temp; RENAMENX temp key"),
    CommandTemplate("copy", _ALL_TYPES, "COPY key temp; UNLINK key; RENAME temp key"),
    CommandTemplate("restore", _ALL_TYPES, "DUMP key; RESTORE key 0 reply REPLACE"),
    CommandTemplate("move", _ALL_TYPES, "MOVE key 9; SELECT 9; MOVE key database; SELECT database"),
    CommandTemplate(
        "swapdb",
        _ALL_TYPES,
        "SWAPDB database 9; SELECT 9; MOVE key database; SWAPDB 9 database; MOVE key database; "
        "SELECT database",
    ),
    CommandTemplate("getex", [STRING], "GETEX key EX ttl"),
    CommandTemplate("hexpire", _HASHES, "HEXPIRE key ttl FIELDS 1 field", FIELD_EXPIRY),
    CommandTemplate(
        "hpersist",
        _HASHES,
        "HEXPIREAT key deadline FIELDS 1 field; HPERSIST key FIELDS 1 field",
        FIELD_EXPIRY,
    ),
    CommandTemplate("hgetex", _HASHES, "HGETEX key EX ttl FIELDS 1 field", FIELD_EXPIRY_OPTIONS),
    CommandTemplate(
        "xreadgroup",
        [STREAM],
        "XGROUP DESTROY key g; XGROUP CREATE key g 0; XREADGROUP GROUP g a STREAMS key >; "
        "XAUTOCLAIM key g b 0 0 COUNT 2",
    ),
)
TEMPLATES = {
    "write": _WRITES,
    "append": _APPENDS,
    "delete": _DELETES,
    "read": _READS,
    "after-write": _AFTER_WRITES,
}

# The spellings that the client implements, by step. Each has a name, a description and versions.
_CLIENT_SPELLINGS: dict[str, Sequence[tuple[str, str, Since]]] = {
    "value-type": (
        (STRING, "A register or a list is a string.", ALWAYS),
        (HASH, "It is a field of a hash, which up to ten keys share.", ALWAYS),
        (LIST, "It is a list.", ALWAYS),
        (ZSET, "It is a sorted set, whose scores are the positions.", ALWAYS),
        (STREAM, "It is a stream.", ALWAYS),
        (ARRAY, "It is an array.", _ARRAYS),
    ),
    "set-type": (
        (SET, "A set is a set.", ALWAYS),
        (HASH_SET, "Its elements are the fields of a hash.", ALWAYS),
        (LIST_SET, "It is a list.", ALWAYS),
        (SORTED_SET, "It is a sorted set.", ALWAYS),
    ),
    "database": (
        ("database-0", "A key is in the logical database 0.", ALWAYS),
        ("other-databases", "It is in one of the databases 1 to 3.", ALWAYS),
    ),
    "size": (
        ("small-values", "A value is its JSON text.", ALWAYS),
        (
            "medium-values",
            "One in 4 is padded to 100 bytes, too long for a listpack.",
            ALWAYS,
        ),
        ("large-values", "One in 32 is padded to 40 kB, or to 300 bytes in a set.", ALWAYS),
    ),
    "request": (
        ("plain", "One command is sent alone, and several between `MULTI` and `EXEC`.", ALWAYS),
        ("multi", "Even one command is sent between `MULTI` and `EXEC`.", ALWAYS),
        ("watch-reads", "Reads follow `WATCH`, and an empty transaction confirms them.", ALWAYS),
        ("eval", "A Lua script runs the commands.", ALWAYS),
        ("evalsha", "`EVALSHA` runs that script, if the server has cached it.", ALWAYS),
        ("eval-in-multi", "The script runs between `MULTI` and `EXEC`.", ALWAYS),
        ("long-script", "The script computes between the commands, at times for 20 ms.", ALWAYS),
        ("script-flags", "The script declares its flags, and reads use `EVAL_RO`.", REDIS_7),
        ("fcall", "A function runs the commands, through `FCALL` or `FCALL_RO`.", REDIS_7),
    ),
    "cas": (
        ("cas-script", "A Lua script compares and sets a string.", ALWAYS),
        ("watch", "`WATCH`, a read, and a transaction, until that is not aborted.", ALWAYS),
        ("set-ifeq", "`SET key new IFEQ old GET`, or `NX` for an absent key.", Since("8.4", "8.1")),
    ),
}


def list_spellings(server: str) -> Iterator[Spelling]:
    """Yield the spellings that some version of "redis" or "valkey" has."""
    steps = dict(_CLIENT_SPELLINGS)
    for step, templates in TEMPLATES.items():
        steps[step] = [
            (template.name, _describe_template(template), template.since) for template in templates
        ]
    for step, rows in steps.items():
        for name, description, since in rows:
            version = since.get_version(server)
            if version is not None:
                yield Spelling(name, description, since=version, step=step)


def _describe_template(template: CommandTemplate) -> str:
    if not template.commands:
        return "No command follows a write. The others follow one write in four."
    if template.types == _ALL_TYPES:
        return f"`{template.commands}`."
    return f"`{template.commands}`, for {', '.join(template.types)}."
