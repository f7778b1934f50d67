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

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from weaklink.systems.databases.declarations import Since
from weaklink.systems.databases.redis.connection import pair_fields
from weaklink.systems.databases.spellings import Spelling, Step


def by_server(redis: str | None, valkey: str | None) -> Since:
    """Return the first version of each server that has a feature: "" for all, and None for none."""
    return {"redis": redis, "valkey": valkey}


REDIS_7 = by_server("7.0", "")  # Valkey is a fork of Redis 7.2.
FIELD_EXPIRY = by_server("7.4", "9.0")
FIELD_EXPIRY_OPTIONS = by_server("8.0", "9.0")
_STREAM_DELETION = by_server("8.2", None)
_REDIS_8_4 = by_server("8.4", None)
_ARRAYS = by_server("8.8", None)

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
    """The commands of a spelling. The first spelling for each data type is its default.

    Attributes:
        types: The data types to which they apply.
        commands: The commands, separated by semicolons.
        decode: For a read, converts the reply to the last command.
    """

    types: Sequence[str]
    commands: str
    decode: ReplyDecoder


def _spell(
    name: str,
    types: Sequence[str],
    commands: str,
    since: Since = "",
    decode: ReplyDecoder = _decode_array,
) -> Spelling[CommandTemplate]:
    """Return a spelling that its commands describe."""
    if not commands:
        description = "No command follows a write. The others follow one write in four."
    elif types == _ALL_TYPES:
        description = f"`{commands}`."
    else:
        description = f"`{commands}`, for {', '.join(types)}."
    return Spelling(name, description, CommandTemplate(types, commands, decode), since=since)


def _pad_for_encoding(text: bytes, digest: int, in_set: bool) -> bytes:
    return text.ljust(100) if digest % 4 == 0 else text


def _pad_to_large_size(text: bytes, digest: int, in_set: bool) -> bytes:
    return text.ljust(300 if in_set else 40_000) if digest % 32 == 0 else text


VALUE_TYPE = Step(
    "value-type",
    Spelling(STRING, "A register or a list is a string.", None),
    Spelling(HASH, "It is a field of a hash, which up to ten keys share.", None),
    Spelling(LIST, "It is a list.", None),
    Spelling(ZSET, "It is a sorted set, whose scores are the positions.", None),
    Spelling(STREAM, "It is a stream.", None),
    Spelling(ARRAY, "It is an array.", None, since=_ARRAYS),
)
SET_TYPE = Step(
    "set-type",
    Spelling(SET, "A set is a set.", None),
    Spelling(HASH_SET, "Its elements are the fields of a hash.", None),
    Spelling(LIST_SET, "It is a list.", None),
    Spelling(SORTED_SET, "It is a sorted set.", None),
)
# The numbers of the logical databases among which the keys are spread.
DATABASE = Step[Sequence[int]](
    "database",
    Spelling("database-0", "A key is in the logical database 0.", (0,)),
    Spelling("other-databases", "It is in one of the databases 1 to 3.", (1, 2, 3)),
)
# Pads a value's text, given a hash of the key and the value, and whether it is a set's element.
SIZE = Step[Callable[[bytes, int, bool], bytes]](
    "size",
    Spelling("small-values", "A value is its JSON text.", lambda text, digest, in_set: text),
    Spelling(
        "medium-values",
        "One in 4 is padded to 100 bytes, too long for a listpack.",
        _pad_for_encoding,
    ),
    Spelling(
        "large-values",
        "One in 32 is padded to 40 kB, or to 300 bytes in a set.",
        _pad_to_large_size,
    ),
)

PLAIN = Spelling(
    "plain", "One command is sent alone, and several between `MULTI` and `EXEC`.", None
)
MULTI = Spelling("multi", "Even one command is sent between `MULTI` and `EXEC`.", None)
WATCH_READS = Spelling(
    "watch-reads", "Reads follow `WATCH`, and an empty transaction confirms them.", None
)
EVAL = Spelling("eval", "A Lua script runs the commands.", None)
EVALSHA = Spelling("evalsha", "`EVALSHA` runs that script, if the server has cached it.", None)
EVAL_IN_MULTI = Spelling("eval-in-multi", "The script runs between `MULTI` and `EXEC`.", None)
LONG_SCRIPT = Spelling(
    "long-script", "The script computes between the commands, at times for 20 ms.", None
)
SCRIPT_FLAGS = Spelling(
    "script-flags", "The script declares its flags, and reads use `EVAL_RO`.", None, since=REDIS_7
)
FCALL = Spelling(
    "fcall", "A function runs the commands, through `FCALL` or `FCALL_RO`.", None, since=REDIS_7
)
SCRIPT_REQUESTS = (EVAL, EVALSHA, EVAL_IN_MULTI, LONG_SCRIPT, SCRIPT_FLAGS, FCALL)
REQUEST = Step("request", PLAIN, MULTI, WATCH_READS, *SCRIPT_REQUESTS)

CAS_WITH_WATCH = Spelling(
    "watch", "`WATCH`, a read, and a transaction, until that is not aborted.", None
)
CAS_WITH_IFEQ = Spelling(
    "set-ifeq",
    "`SET key new IFEQ old GET`, or `NX` for an absent key.",
    None,
    since=by_server("8.4", "8.1"),
)
CAS = Step(
    "cas",
    Spelling("cas-script", "A Lua script compares and sets a string.", None),
    CAS_WITH_WATCH,
    CAS_WITH_IFEQ,
)

WRITE = Step(
    "write",
    _spell("set", [STRING], "SET key value"),
    _spell("set-get", [STRING], "SET key value GET"),
    _spell("set-xx", [STRING], "SET key token NX; SET key value XX"),
    _spell("set-exat", [STRING], "SET key value EXAT deadline"),
    _spell("set-keepttl", [STRING], "SET key value KEEPTTL"),
    _spell("setex", [STRING], "SETEX key ttl value"),
    _spell("setnx", [STRING], "<delete>; SETNX key value"),
    _spell("getset", [STRING], "GETSET key value"),
    _spell("mset", [STRING], "MSET key token key value"),
    _spell("msetex", [STRING], "MSETEX 1 key value EX ttl", by_server("8.4", "9.1")),
    _spell("bitop", [STRING], "SET temp value; BITOP OR key temp; DEL temp"),
    _spell("rename-over", [STRING], "SET temp value; RENAME temp key"),
    _spell("hset", _HASHES, "HSET key field value"),
    _spell("hsetnx", _HASHES, "<delete>; HSETNX key field value"),
    _spell("hsetex", _HASHES, "HSETEX key EX ttl FIELDS 1 field value", FIELD_EXPIRY_OPTIONS),
    _spell(
        "hsetex-keepttl", _HASHES, "HSETEX key KEEPTTL FIELDS 1 field value", FIELD_EXPIRY_OPTIONS
    ),
    _spell("delete-and-append", (*_WHOLE_KEYS, HASH), "<delete>; <append>"),
    _spell("lpush-ltrim", [LIST], "LPUSH key value; LTRIM key 0 0"),
    _spell("sort-store", [LIST], "RPUSH temp value; SORT temp BY nosort STORE key; DEL temp"),
    _spell(
        "zrangestore",
        [ZSET],
        "ZCARD temp; ZADD temp 0 reply:value; ZRANGESTORE key temp 0 -1; DEL temp",
    ),
    _spell("xadd-maxlen", [STREAM], "XADD key MAXLEN 1 * v value"),
    _spell("xadd-xtrim", [STREAM], "XADD key * v value; XTRIM key MINID reply"),
    _spell("sadd", [SET], "SADD key value"),
    _spell("smove-in", [SET], "SADD temp value; SMOVE temp key value"),
    _spell("sunionstore", [SET], "SADD temp value; SUNIONSTORE key key temp; DEL temp"),
    _spell("hincrby", [HASH_SET], "HINCRBY key field 1"),
    _spell("hincrbyfloat", [HASH_SET], "HINCRBYFLOAT key field 0.1"),
    _spell("lpush", [LIST_SET], "LPUSH key value"),
    _spell("append-element", [LIST_SET], "<append>"),
    _spell("zadd", [SORTED_SET], "ZADD key number value"),
    _spell("zadd-gt", [SORTED_SET], "ZADD key 0 value; ZADD key GT number value"),
    _spell("geoadd", [SORTED_SET], "GEOADD key number number value"),
    _spell(
        "zunionstore", [SORTED_SET], "ZADD temp number value; ZUNIONSTORE key 2 key temp; DEL temp"
    ),
)
APPEND = Step(
    "append",
    _spell("append", [STRING], "APPEND key value"),
    _spell("setrange", [STRING], "STRLEN key; SETRANGE key reply value"),
    _spell("get-and-set", [STRING], "GET key; SET key reply+value"),
    _spell("hget-and-hset", [HASH], "HGET key field; HSET key field reply+value"),
    _spell("rpush", _LISTS, "RPUSH key value"),
    _spell("lset", _LISTS, "RPUSH key token; LSET key -1 value"),
    _spell("linsert", _LISTS, "RPUSH key token; LINSERT key AFTER token value; LREM key -1 token"),
    _spell("lmove", _LISTS, "RPUSH temp value; LMOVE temp key LEFT RIGHT"),
    _spell("lmove-rotate", _LISTS, "LPUSH key value; LMOVE key key LEFT RIGHT"),
    _spell(
        "blmove", _LISTS, "RPUSH temp value; BLMOVE temp key LEFT RIGHT 1", by_server("7.2", "")
    ),
    _spell("zadd-last", [ZSET], "ZCARD key; ZADD key reply reply:value"),
    _spell("zincrby", [ZSET], "ZCARD key; ZINCRBY key reply reply:value"),
    _spell("xadd", [STREAM], "XADD key * v value"),
    _spell("xdel", [STREAM], "XADD key * v token; XDEL key reply; XADD key * v value"),
    _spell(
        "xdelex",
        [STREAM],
        "XADD key * v value; XADD key * v token; XDELEX key DELREF IDS 1 reply",
        _STREAM_DELETION,
    ),
    _spell(
        "xadd-idmp",
        [STREAM],
        "XADD key IDMP p token * v value; XADD key IDMP p token * v value",
        by_server("8.6", None),
    ),
    _spell("arset", [ARRAY], "ARLEN key; ARSET key reply value", _ARRAYS),
    _spell("arinsert", [ARRAY], "ARLEN key; ARSEEK key reply; ARINSERT key value", _ARRAYS),
)
DELETE = Step(
    "delete",
    _spell("del", _WHOLE_KEYS, "DEL key"),
    _spell("unlink", _WHOLE_KEYS, "UNLINK key"),
    _spell("expire-now", _WHOLE_KEYS, "EXPIRE key 0"),
    _spell("pexpireat-past", _WHOLE_KEYS, "PEXPIREAT key 1"),
    _spell("set-expired", _WHOLE_KEYS, "SET key token PXAT 1"),
    _spell(
        "restore-expired",
        _WHOLE_KEYS,
        "SET temp token; DUMP temp; RESTORE key 1 reply REPLACE ABSTTL; DEL temp",
    ),
    _spell("store-empty", _WHOLE_KEYS, "SUNIONSTORE key temp"),
    _spell("getdel", [STRING], "GETDEL key"),
    _spell("getex-past", [STRING], "GETEX key PXAT 1"),
    _spell("delex", [STRING], "GET key; DELEX key IFEQ reply", _REDIS_8_4),
    _spell("delifeq", [STRING], "GET key; DELIFEQ key reply", by_server(None, "9.0")),
    _spell("hdel", _HASHES, "HDEL key field"),
    _spell("hgetdel", _HASHES, "HGETDEL key FIELDS 1 field", by_server("8.0", "9.1")),
    _spell("hexpire-now", _HASHES, "HEXPIRE key 0 FIELDS 1 field", FIELD_EXPIRY),
    _spell("hgetex-past", _HASHES, "HGETEX key PXAT 1 FIELDS 1 field", FIELD_EXPIRY_OPTIONS),
    _spell("hsetex-expired", _HASHES, "HSETEX key PXAT 1 FIELDS 1 field 0", FIELD_EXPIRY_OPTIONS),
    _spell("ltrim", [LIST], "LTRIM key 1 0"),
    _spell("lpop", [LIST], "LPOP key all"),
    _spell("lmpop", [LIST], "LMPOP 2 temp key RIGHT COUNT all", REDIS_7),
    _spell("zremrangebyrank", [ZSET], "ZREMRANGEBYRANK key 0 -1"),
    _spell("zremrangebyscore", [ZSET], "ZREMRANGEBYSCORE key -inf +inf"),
    _spell("zpopmin", [ZSET], "ZPOPMIN key all"),
    _spell("zmpop", [ZSET], "ZMPOP 2 temp key MAX COUNT all", REDIS_7),
    _spell("xtrim", [STREAM], "XTRIM key MAXLEN 0"),
    _spell("ardelrange", [ARRAY], "ARDELRANGE key 0 all", _ARRAYS),
    _spell("srem", [SET], "SREM key value"),
    _spell("smove-out", [SET], "SMOVE key temp value; DEL temp"),
    _spell("sdiffstore", [SET], "SADD temp value; SDIFFSTORE key key temp; DEL temp"),
    _spell("lrem", [LIST_SET], "LREM key 0 value"),
    _spell("zrem", [SORTED_SET], "ZREM key value"),
    _spell("zdiffstore", [SORTED_SET], "ZADD temp 0 value; ZDIFFSTORE key 2 key temp; DEL temp"),
)
# Replicas must accept these, so none has a command that can write.
READ = Step(
    "read",
    _spell("get", [STRING], "GET key", decode=_decode_string),
    _spell("mget", [STRING], "MGET key", decode=_decode_only_item),
    _spell("hget", [HASH], "HGET key field", decode=_decode_string),
    _spell("hmget", [HASH], "HMGET key field", decode=_decode_only_item),
    _spell("hgetall", [HASH], "HGETALL key", decode=_decode_field),
    _spell("lrange", _LISTS, "LRANGE key 0 -1"),
    _spell("sort-ro", _LISTS, "SORT_RO key BY nosort", REDIS_7),
    _spell("zrange", [ZSET], "ZRANGE key 0 -1", decode=_decode_members),
    _spell(
        "zrange-byscore",
        [ZSET],
        "ZRANGE key +inf -inf BYSCORE REV",
        decode=_decode_reversed_members,
    ),
    _spell("zunion", [ZSET], "ZUNION 1 key", decode=_decode_members),
    _spell("xrange", [STREAM], "XRANGE key - +", decode=_decode_entries),
    _spell("xrevrange", [STREAM], "XREVRANGE key + -", decode=_decode_reversed_entries),
    _spell("xread", [STREAM], "XREAD STREAMS key 0", decode=_decode_only_stream),
    _spell("arscan", [ARRAY], "ARSCAN key 0 all", _ARRAYS, _decode_indexed_items),
    _spell("smembers", [SET], "SMEMBERS key"),
    _spell("sinter", [SET], "SINTER key key"),
    _spell("sunion", [SET], "SUNION key temp"),
    _spell("srandmember", [SET], "SRANDMEMBER key all"),
    _spell("sscan", [SET], "SSCAN key 0 COUNT all", decode=_decode_scan),
    _spell("hkeys", [HASH_SET], "HKEYS key"),
    _spell("hrandfield", [HASH_SET], "HRANDFIELD key all"),
    _spell("hscan", [HASH_SET], "HSCAN key 0 COUNT all", decode=_decode_scanned_names),
    _spell("zrangebyscore", [SORTED_SET], "ZRANGEBYSCORE key -inf +inf"),
    _spell("zscan", [SORTED_SET], "ZSCAN key 0 COUNT all", decode=_decode_scanned_names),
)
# These follow some writes, so the key exists. The logical database 9 is reserved for them.
AFTER_WRITE = Step(
    "after-write",
    _spell("write-only", _ALL_TYPES, ""),
    _spell("expire", _ALL_TYPES, "EXPIRE key ttl"),
    _spell("persist", _ALL_TYPES, "EXPIREAT key deadline; PERSIST key"),
    _spell("rename", _ALL_TYPES, "RENAME key temp; RENAMENX temp key"),
    _spell("copy", _ALL_TYPES, "COPY key temp; UNLINK key; RENAME temp key"),
    _spell("restore", _ALL_TYPES, "DUMP key; RESTORE key 0 reply REPLACE"),
    _spell("move", _ALL_TYPES, "MOVE key 9; SELECT 9; MOVE key database; SELECT database"),
    _spell(
        "swapdb",
        _ALL_TYPES,
        "SWAPDB database 9; SELECT 9; MOVE key database; SWAPDB 9 database; MOVE key database; "
        "SELECT database",
    ),
    _spell("getex", [STRING], "GETEX key EX ttl"),
    _spell("hexpire", _HASHES, "HEXPIRE key ttl FIELDS 1 field", FIELD_EXPIRY),
    _spell(
        "hpersist",
        _HASHES,
        "HEXPIREAT key deadline FIELDS 1 field; HPERSIST key FIELDS 1 field",
        FIELD_EXPIRY,
    ),
    _spell("hgetex", _HASHES, "HGETEX key EX ttl FIELDS 1 field", FIELD_EXPIRY_OPTIONS),
    _spell(
        "xreadgroup",
        [STREAM],
        "XGROUP DESTROY key g; XGROUP CREATE key g 0; XREADGROUP GROUP g a STREAMS key >; "
        "XAUTOCLAIM key g b 0 0 COUNT 2",
    ),
)
STEPS = (
    VALUE_TYPE,
    SET_TYPE,
    DATABASE,
    SIZE,
    REQUEST,
    CAS,
    WRITE,
    APPEND,
    DELETE,
    READ,
    AFTER_WRITE,
)
