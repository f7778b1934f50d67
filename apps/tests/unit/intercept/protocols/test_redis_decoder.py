"""The labels of Redis commands, and the matching of replies to them."""

import hashlib

import pytest

from apps.tests.support.conversations import Transcript
from weaklink.apps.intercept.protocols.decoder import SharedTable


def command(*words: str) -> bytes:
    return "".join(
        [f"*{len(words)}\r\n", *(f"${len(word.encode())}\r\n{word}\r\n" for word in words)]
    ).encode()


def pipeline(text: str) -> bytes:
    return b"".join(command(*part.split()) for part in text.split(";"))


def find_replies(commands: str, replies: bytes) -> list[tuple[object, ...]]:
    transcript = Transcript().feed([(True, pipeline(commands)), (False, replies)])
    assert transcript.connection.decoder
    assert transcript.to_client == replies
    return [event[1:] for event in transcript.events if event[0] == "reply"]


@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        ("lpush jobs:7 payload", "write: LPUSH jobs:*"),
        ("DEL bücher:josé@bücher.de", "write: DEL bücher:*"),
        ("AUTH password", "setup: AUTH"),
        ("ECHO secret", "setup: ECHO"),
        ("NEWCOMMAND secret", "write: NEWCOMMAND"),
        ("JSON.SET cart:1 $ secret", "write: JSON.SET cart:*"),
        ("BLMPOP 0.5 1 jobs LEFT", "write: BLMPOP jobs"),
        ("EVALSHA e0e1f9fabfc9 1 lock a7", "write: EVALSHA e0e1f9 lock"),
        ("EVAL return 0", "write: EVAL 63143b"),
        ("EVALSHA f00 2 q:1 b ack id", "write: EVALSHA f00 q:*"),
        ("FCALL_RO peek 1 jobs", "read: FCALL_RO peek jobs"),
        ("XREADGROUP GROUP g c STREAMS s >", "write: XREADGROUP s"),
        ("GET a; DEL b", "read: GET a; write: DEL b"),
        ("MULTI; GET a; DEL b; DEL b; INCR c; DEL d; DEL e; EXEC", "write: DEL b, INCR c, DEL d"),
        ("MULTI; DEL b; DISCARD; GET a", "setup: DISCARD; read: GET a"),
    ],
)
def test_label_has_no_values(commands: str, expected: str) -> None:
    events = Transcript().feed([(True, pipeline(commands))]).events
    assert "; ".join(f"{kind}: {label}" for _, label, kind in events) == expected


@pytest.mark.parametrize(
    ("commands", "reply", "expected"),
    [
        ("BLPOP jobs 1", b"*-1\r\n", ("BLPOP jobs", "", True)),
        ("BLPOP jobs 1", b"_\r\n", ("BLPOP jobs", "", True)),
        ("BLPOP message 1", command("message", "7"), ("BLPOP message", "", False)),
        ("EVALSHA f00 0", b"-NOSCRIPT No matching script\r\n", ("EVALSHA f00", "NOSCRIPT", True)),
        ("EVALSHA f00 0", b"*0\r\n", ("EVALSHA f00", "", True)),
        ("EVALSHA f00 0", b"$-1\r\n", ("EVALSHA f00 returning nil", "", False)),
        ("MULTI; DEL a; EXEC", b"+OK\r\n+QUEUED\r\n*-1\r\n", ("DEL a", "", True)),
        ("GET a", b"|1\r\n+ttl\r\n:3\r\n%1\r\n#t\r\n~1\r\n,1.5\r\n", ("GET a", "", False)),
        ("GET a", b">2\r\n+invalidate\r\n*1\r\n+a\r\n_\r\n", ("GET a", "", True)),
        ("SUBSCRIBE a b", b"-NOPERM no\r\n", ("SUBSCRIBE", "NOPERM", False)),
    ],
)
def test_reply_is_matched_and_classified(commands: str, reply: bytes, expected: object) -> None:
    replies = find_replies(f"{commands}; PING", reply + b"-LAST\r\n")
    assert replies == [expected, ("PING", "LAST", False)]


@pytest.mark.parametrize("tag", [b"*", b">"])
def test_deliveries_are_told_from_confirmations_and_replies(tag: bytes) -> None:
    pushes = pipeline(
        "subscribe a 1; subscribe b 2; psubscribe c? 3; message a x; unsubscribe a 2;"
        "unsubscribe b 1; pmessage c? cd x; punsubscribe c? 0"
    )
    replies = find_replies(
        "SUBSCRIBE a b; PSUBSCRIBE c?; UNSUBSCRIBE; PUNSUBSCRIBE; LRANGE l 0 2",
        pushes.replace(b"*", tag) + command("message", "a", "x"),
    )
    assert "; ".join(str(reply[0]) for reply in replies) == (
        "SUBSCRIBE; PSUBSCRIBE; deliver a; UNSUBSCRIBE; deliver cd; PUNSUBSCRIBE; LRANGE l"
    )


@pytest.mark.parametrize("load", ["SCRIPT LOAD {}", "EVAL {} 0"])
def test_first_argument_is_in_the_label_only_if_the_script_contains_it(load: str) -> None:
    source = "return(ARGV[1]=='ack')"
    shared = SharedTable()
    digest = hashlib.sha1(source.encode()).hexdigest()
    Transcript(shared=shared).feed([(True, pipeline(load.format(source)))])
    calls = pipeline(f"EVALSHA {digest} 1 q ack; EVALSHA {digest} 1 q alice")

    labels = Transcript(shared=shared).feed([(True, calls)]).labels
    assert labels == [f"EVALSHA {digest[:6]} q ack", f"EVALSHA {digest[:6]} q"]


def test_large_values_are_streamed() -> None:
    data = command("MSET", "a", "\n" * 3_000_000, "b", "c")
    transcript = Transcript()
    for is_from_client, output in ((True, transcript.to_server), (False, transcript.to_client)):
        transcript.feed([(is_from_client, data[:100_000]), (is_from_client, data[100_000:-1])])
        assert output == data[:-1]
        assert transcript.events[-1][0] != "end"
        transcript.feed([(is_from_client, data[-1:])])
    assert transcript.events[-1] == ("end", "MSET a")


@pytest.mark.parametrize("commands", ["MONITOR", "client reply off", "MULTI; SUBSCRIBE a"])
def test_decoding_stops_where_replies_cannot_be_matched(commands: str) -> None:
    transcript = Transcript().feed([(True, pipeline(commands))])
    assert "Redis" in transcript.connection.stop_reason
    assert transcript.to_server == pipeline(commands)
