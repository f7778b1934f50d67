"""What a violation of each of ZooKeeper's rules means, for its picture and for codes.md."""

ZOOKEEPER_RULES = {
    "zookeeper-write-out-of-order": (
        "A session's write was executed twice, out of order, or after the session had moved or "
        "ended, or a write that was due was skipped."
    ),
    "zookeeper-invalid-write": (
        "A write succeeded although its condition was false, or reused a sequence number."
    ),
    "zookeeper-state-mismatch": (
        "A server's znodes or sessions are not those that its log implies. For example, an "
        "ephemeral znode outlived its session."
    ),
    "zookeeper-reply-out-of-order": (
        "A server answered a session's requests out of order, or a read saw a later write of its "
        "session."
    ),
    "zookeeper-older-than-seen": (
        "A server accepted or answered a session with a state older than the session had seen."
    ),
    "zookeeper-wrong-reply": "A reply does not agree with the log at its zxid.",
    "zookeeper-watch-event-missed": (
        "A server did not send the event of a triggered watch, or sent later data first."
    ),
    "zookeeper-spurious-watch-event": "A server sent an event for which no watch was triggered.",
    "zookeeper-invalid-connection": (
        "A server accepted a connection that its log does not give the session, or refused a newer "
        "one."
    ),
    "zookeeper-invalid-reconnection": "A client told its next server the wrong zxid or watches.",
    "zookeeper-early-expiry": (
        "A session was expired, or reported as expired, before its timeout, or a follower did not "
        "report its signs of life."
    ),
}
