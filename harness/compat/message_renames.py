"""Deprecated names of the bundled systems' messages and records, in service times and triggers."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import partial

from weaklink.harness.compat.rename_rules import (
    RenamedMessageKinds,
    RenameRule,
    RenameScope,
    RewriteRule,
)
from weaklink.harness.plan.yaml_source import PlanNode

# Each table maps an old class name, in lowercase, to the current class name.
_RAFT_MESSAGES = {
    "append": "AppendEntries",
    "appended": "AppendAccepted",
    "rejected": "AppendRejected",
    "install": "InstallSnapshot",
    "installed": "InstallSnapshotReply",
    "committed": "CommitNotice",
    "ask": "RequestVote",
    "voted": "RequestVoteReply",
    "enrol": "Enroll",
    "enrolled": "EnrollReply",
    "askindex": "ReadIndex",
    "index": "ReadIndexReply",
    "administer": "RaftAdminRequest",
    "administered": "RaftAdminReply",
}
_RAFT_RECORDS = {
    "ballot": "HardState",
    "birth": "IdentityRecord",
    "noted": "PeerIdentityRecord",
    "suffix": "LogSuffix",
    "image": "SnapshotRecord",
}
_ZOOKEEPER_MESSAGES = {
    **_RAFT_MESSAGES,
    "hello": "ConnectRequest",
    "welcome": "ConnectResponse",
    "turned": "SessionRejected",
    "request": "SessionRequest",
    "item": "StreamItem",
    "ping": "SessionPing",
    "pong": "SessionPong",
    "forward": "ForwardedWrite",
    "joins": "ForwardedConnect",
    "heard": "TouchSessions",
}
# CRAQ embeds a ZooKeeper ensemble. A name that both used refers to CRAQ's own message.
_CRAQ_MESSAGES = {
    **{old: new for old, new in _ZOOKEEPER_MESSAGES.items() if old != "request"},
    "moved": "Redirect",
    "administer": "CraqAdminRequest",
    "administered": "CraqAdminReply",
    "hello": "LogSyncRequest",
    "sync": "LogSyncReply",
    "query": "VersionQuery",
    "version": "VersionReply",
    "prepare": "TxnPrepare",
    "vote": "TxnVote",
    "decided": "TxnDecision",
    "copy": "CatchUpRequest",
    "copied": "CatchUpReply",
    "deliver": "MigrationChunk",
    "delivered": "MigrationAck",
    "ping": "LeaseRequest",
    "grant": "LeaseGrant",
    "beat": "PeerHeartbeat",
}
# In CRAQ's service times, a capital letter selected the ensemble's message of the same name.
_CRAQ_ENSEMBLE_KINDS = {
    old.title(): _ZOOKEEPER_MESSAGES[old]
    for old in ("request", "hello", "ping", "administer", "administered")
}
_TOY_RECORDS = {"write": "ToyWrite", "state": "ToyStateTransfer"}

RENAMED_MESSAGES = {
    "raft": {**_RAFT_MESSAGES, "write": "KvWrite", "read": "KvRead", "answer": "KvReply"},
    "zookeeper": _ZOOKEEPER_MESSAGES,
    "craq": _CRAQ_MESSAGES,
    "toy": {
        **_TOY_RECORDS,
        "request": "ToyRequest",
        "reply": "ToyReply",
        "written": "ToyWriteAck",
        "adopted": "ToyStateAck",
        "beat": "ToyHeartbeat",
    },
}
RENAMED_RECORDS = {
    "raft": _RAFT_RECORDS,
    "zookeeper": _RAFT_RECORDS,
    "craq": {
        **_RAFT_RECORDS,
        "appended": "AppendRecord",
        "truncated": "TruncateRecord",
        "followed": "LayoutVersionRecord",
        "layout": "ClusterLayout",
    },
    "toy": _TOY_RECORDS,
}


def _rename_type(names: Mapping[str, str], prefix: str, node: PlanNode) -> str | None:
    """Replace a deprecated message or record type name in a plan value with its current name.

    The value must be `prefix` followed by a key of `names`, in any letter case. Return a
    deprecation warning, or None if the value does not match.
    """
    if not isinstance(node.value, str) or not node.value.startswith(prefix):
        return None
    old = node.value.removeprefix(prefix)
    if (new := names.get(old.lower())) is None:
        return None
    node.value = prefix + new
    return f"`{old}` is deprecated; use `{new}`"


def _make_rules(system: str) -> Iterator[RenameRule]:
    """Yield the rules that update a system's old message names in triggers and service times."""
    messages = RENAMED_MESSAGES[system]
    records = RENAMED_RECORDS[system]
    tags = messages | (_CRAQ_ENSEMBLE_KINDS if system == "craq" else {})
    kinds = {old: new.lower() for old, new in tags.items()}
    for path in ("service_times", "service_times.send"):
        yield RenamedMessageKinds(RenameScope.PLAN, path, kinds, systems=(system,))
    for verb, names in (("sends", messages), ("receives", messages), ("persists", records)):
        for trigger in ("trigger", "trigger.#"):
            # An event is written as `{sends: X}` or as the text "sends X".
            for path, prefix in ((f"{trigger}.{verb}", ""), (trigger, f"{verb} ")):
                rewrite = partial(_rename_type, names, prefix)
                yield RewriteRule(RenameScope.FAULT, path, rewrite, systems=(system,))


MESSAGE_RENAMES = tuple(rule for system in RENAMED_MESSAGES for rule in _make_rules(system))
