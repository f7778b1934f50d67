"""What Redis commands do, and their labels. The tests compare the tables with a real server's."""

from __future__ import annotations

import functools
import hashlib
import re
from collections.abc import Sequence
from typing import NamedTuple

from weaklink.apps.intercept.protocols.decoder import SharedTable
from weaklink.apps.intercept.protocols.labels import MAX_LABEL_LENGTH, mask_identifiers
from weaklink.apps.intercept.steps import StepKind

READ_ONLY = "read-only"
LOADING = "loading"
WRITES = frozenset(
    b"""APPEND BITFIELD BITOP BLMOVE BLMPOP BLPOP BRPOP BRPOPLPUSH BZMPOP BZPOPMAX BZPOPMIN COPY
    DECR DECRBY DEL EXPIRE EXPIREAT FLUSHALL FLUSHDB GEOADD GEORADIUS GEORADIUSBYMEMBER
    GEOSEARCHSTORE GETDEL GETEX GETSET HDEL HEXPIRE HEXPIREAT HGETDEL HGETEX HINCRBY HINCRBYFLOAT
    HMSET HPERSIST HPEXPIRE HPEXPIREAT HSET HSETEX HSETNX INCR INCRBY INCRBYFLOAT LINSERT LMOVE
    LMPOP LPOP LPUSH LPUSHX LREM LSET LTRIM MOVE MSET MSETNX PERSIST PEXPIRE PEXPIREAT PFADD PFMERGE
    PSETEX RENAME RENAMENX RESTORE RPOP RPOPLPUSH RPUSH RPUSHX SADD SDIFFSTORE SET SETBIT SETEX
    SETNX SETRANGE SINTERSTORE SMOVE SORT SPOP SREM SUNIONSTORE SWAPDB UNLINK XACK XACKDEL XADD
    XAUTOCLAIM XCLAIM XDEL XDELEX XGROUP XREADGROUP XSETID XTRIM ZADD ZDIFFSTORE ZINCRBY ZINTERSTORE
    ZMPOP ZPOPMAX ZPOPMIN ZRANGESTORE ZREM ZREMRANGEBYLEX ZREMRANGEBYRANK ZREMRANGEBYSCORE
    ZUNIONSTORE""".split()
)
READS = frozenset(
    b"""BITCOUNT BITFIELD_RO BITPOS DBSIZE DUMP EXISTS EXPIRETIME GEODIST GEOHASH GEOPOS
    GEORADIUS_RO GEORADIUSBYMEMBER_RO GEOSEARCH GET GETBIT GETRANGE HEXISTS HGET HGETALL HKEYS HLEN
    HMGET HPTTL HRANDFIELD HSCAN HSTRLEN HTTL HVALS KEYS LCS LINDEX LLEN LPOS LRANGE MGET OBJECT
    PEXPIRETIME PFCOUNT PTTL RANDOMKEY SCAN SCARD SDIFF SINTER SINTERCARD SISMEMBER SMEMBERS
    SMISMEMBER SORT_RO SRANDMEMBER SSCAN STRLEN SUBSTR SUNION TOUCH TTL TYPE XINFO XLEN XPENDING
    XRANGE XREAD XREVRANGE ZCARD ZCOUNT ZDIFF ZINTER ZINTERCARD ZLEXCOUNT ZMSCORE ZRANDMEMBER ZRANGE
    ZRANGEBYLEX ZRANGEBYSCORE ZRANK ZREVRANGE ZREVRANGEBYLEX ZREVRANGEBYSCORE ZREVRANK ZSCAN ZSCORE
    ZUNION""".split()
)
SCRIPTS = frozenset(b"EVAL EVALSHA FCALL EVAL_RO EVALSHA_RO FCALL_RO".split())
SUBSCRIPTIONS = frozenset(
    b"SUBSCRIBE UNSUBSCRIBE PSUBSCRIBE PUNSUBSCRIBE SSUBSCRIBE SUNSUBSCRIBE".split()
)
_PUBLICATIONS = frozenset((b"PUBLISH", b"SPUBLISH"))
_SETUP = SUBSCRIPTIONS.union(
    b"""ASKING AUTH CLIENT CLUSTER COMMAND CONFIG DISCARD ECHO EXEC HELLO INFO MULTI PING QUIT
    READONLY READWRITE REPLCONF RESET ROLE SCRIPT SELECT SENTINEL TIME UNWATCH WATCH""".split()
)
# A replica answers these as a primary does, unless they write.
SAME_ON_REPLICA = (READS | SCRIPTS | _PUBLICATIONS | _SETUP) - {b"HELLO", b"INFO", b"ROLE"}
_KEY_POSITIONS = {
    **dict.fromkeys((WRITES | READS | _PUBLICATIONS) - {b"SCAN"}, 1),
    **dict.fromkeys(b"BITOP LMPOP SINTERCARD ZDIFF ZINTER ZINTERCARD ZMPOP ZUNION".split(), 2),
    **dict.fromkeys((b"BLMPOP", b"BZMPOP"), 3),
}
_QUOTED_WORD = re.compile(rb"""["']([A-Za-z_]{2,20})(?=["'])""")


class RedisCommand(NamedTuple):
    """The fields of a command's `Request`. `errors` has READ_ONLY if a replica may refuse it."""

    label: str
    kind: StepKind
    errors: tuple[str, ...] = ()


def describe_command(name: bytes, words: Sequence[bytes], shared: SharedTable) -> RedisCommand:
    """Label a command by its upper-case name, and by its first key if its position is known."""
    if name in SCRIPTS and len(words) > 2:
        return _describe_script(shared, name, *words[1:])
    if name == b"SCRIPT" and len(words) == 3 and words[1].upper() == b"LOAD":
        _remember_script(shared, words[2])

    is_module_command = b"." in name  # Such as JSON.SET.
    position = _KEY_POSITIONS.get(name, 1 if is_module_command else 0)  # 0 means unknown.
    if name.startswith(b"XREAD"):
        position = next((i + 1 for i, word in enumerate(words) if word.upper() == b"STREAMS"), 0)
    key = words[position] if 0 < position < len(words) else b""
    return _describe_call(name[:MAX_LABEL_LENGTH], key[: 10 * MAX_LABEL_LENGTH])


def mask_word(word: bytes) -> str:
    """Return a key or channel as it appears in a label."""
    return mask_identifiers(word.decode(errors="replace"))


@functools.lru_cache(maxsize=1024)
def _describe_call(name: bytes, key: bytes) -> RedisCommand:
    label = f"{mask_word(name)} {mask_word(key)}".rstrip()
    if name in _SETUP:
        return RedisCommand(label, StepKind.SETUP, (LOADING,) if name == b"PING" else ())
    if name in READS:
        return RedisCommand(label, StepKind.READ, (LOADING,))
    return RedisCommand(label, StepKind.WRITE, (READ_ONLY, LOADING) if name in WRITES else ())


def _describe_script(
    shared: SharedTable, name: bytes, script: bytes, key_count: bytes, *rest: bytes
) -> RedisCommand:
    """Label a call by its script, its first key and its subcommand.

    A library often runs all its scripts on one key, or has one script with several subcommands. The
    first argument is a subcommand, and not a value, if it is a string literal of the script.
    """
    if name.startswith(b"FCALL"):
        title = mask_word(script)
        literals = b""
    else:
        is_digest = name.startswith(b"EVALSHA") and script.isalnum()
        digest = script.decode().lower() if is_digest else _remember_script(shared, script)
        title = digest[:6]
        literals = shared.get(f"redis script {digest}").encode()

    count = int(key_count[:9]) if key_count.isdigit() else 0
    keys = rest[:count]
    arguments = rest[count:]
    words = list(keys[:1])
    if arguments and arguments[0] in literals.split():
        words.append(arguments[0])
    label = " ".join([name.decode(), title, *map(mask_word, words)])
    if name.endswith(b"_RO"):
        return RedisCommand(label, StepKind.READ, (LOADING,))

    # EVAL_RO, which imitates a replica, refuses these commands although a replica executes them.
    called = set(literals.upper().split())
    runs_on_replica = called & {*_PUBLICATIONS, b"PFCOUNT"} and not called & WRITES
    return RedisCommand(
        label, StepKind.WRITE, (LOADING,) if runs_on_replica else (READ_ONLY, LOADING)
    )


def _remember_script(shared: SharedTable, source: bytes) -> str:
    """Store the words that a script has as string literals, and return its digest."""
    digest = hashlib.sha1(source).hexdigest()
    if not shared.get(key := f"redis script {digest}"):
        shared.add(key, b" ".join(dict.fromkeys(_QUOTED_WORD.findall(source))).decode())
    return digest
