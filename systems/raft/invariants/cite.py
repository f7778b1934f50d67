"""The earlier steps that violations of Raft's rules cite, for their pictures."""

from __future__ import annotations

from typing import Any

from weaklink.harness.base.cited_steps import CitedStep
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.message import (
    AppendAccepted,
    AppendEntries,
    AppendRejected,
    CommitNotice,
    HardState,
    IdentityRecord,
    InstallSnapshot,
    InstallSnapshotReply,
    LogSuffix,
    RaftEntry,
    RequestVoteReply,
    SnapshotRecord,
)


def hard_state(node: NodeId, term: int, voted_for: NodeId | None) -> CitedStep:
    """Cite the write of a term and a vote."""
    vote_text = f" and its vote for {voted_for}" if voted_for else ", without a vote"
    return CitedStep.persisting(
        node,
        HardState,
        f"syncs term {term}{vote_text}",
        lambda record: (record.term, record.voted_for) == (term, voted_for),
    )


def entry(node: NodeId | None, index: int, term: int | None = None) -> CitedStep:
    """Cite the write of a log entry. Without a `node`, cite the leader that created it."""

    def find(suffix: LogSuffix[Any]) -> RaftEntry[Any] | None:
        offset = index - suffix.first_index
        found = suffix.entries[offset] if 0 <= offset < len(suffix.entries) else None
        return found if found and term in (None, found.term) else None

    def describe(suffix: LogSuffix[Any]) -> str:
        found = suffix.entries[index - suffix.first_index]
        text = f"writes entry {index} of term {found.term}"
        if found.config is not None:
            return f"{text}, with the voters {' '.join(sorted(found.config.voters))}"
        return f"{text}, for {found.client}" if found.client else text

    return CitedStep.persisting(node, LogSuffix, describe, find, first=node is None)


def snapshot(node: NodeId, index: int) -> CitedStep:
    """Cite the latest write of a snapshot that ends with entry `index` or earlier."""
    return CitedStep.persisting(
        node,
        SnapshotRecord,
        lambda record: f"writes a snapshot up to entry {record.snapshot_index}",
        lambda record: record.snapshot_index <= index,
    )


def identity(node: NodeId) -> CitedStep:
    """Cite the latest write of a node's disk ID."""
    return CitedStep.persisting(node, IdentityRecord, lambda r: f"syncs its disk ID ({r.kind})")


def commit(node: NodeId | None, index: int) -> CitedStep:
    """Cite the commit of an entry. Without a `node`, cite the earliest."""
    return CitedStep.reaching(node, "commit", index, f"commits entry {index}", first=node is None)


def leadership(node: NodeId | None, term: int) -> CitedStep:
    """Cite the beginning of a leader's term."""
    return CitedStep.sending(
        node,
        AppendEntries,
        f"leads term {term}",
        lambda request: request.term == term,
        first=True,
    )


def vote(voter: NodeId | None, candidate: NodeId, term: int | None = None) -> CitedStep:
    """Cite a vote. Without a `term`, cite the latest vote or pre-vote, even if it was denied."""

    def describe(reply: RequestVoteReply) -> str:
        kind = "pre-vote" if reply.pre_vote else "vote"
        return (
            f"{'gives' if reply.granted else 'denies'} {candidate} its {kind} in term {reply.term}"
        )

    def matches(reply: RequestVoteReply) -> bool:
        return term is None or (reply.term == term and reply.granted and not reply.pre_vote)

    return CitedStep.sending(voter, RequestVoteReply, describe, matches, to=candidate)


def heartbeat(node: NodeId) -> CitedStep:
    """Cite the latest request that a node has received from a leader."""
    return CitedStep.receiving(
        node,
        AppendEntries | InstallSnapshot,
        lambda request: f"hears from the leader of term {request.term}",
    )


def announced_commit(node: NodeId, term: int, index: int) -> CitedStep:
    """Cite the first message that told a follower of a commit."""

    def matches(message: AppendEntries[Any] | CommitNotice) -> bool:
        is_notice = isinstance(message, CommitNotice)
        announced = getattr(message, "commit_index" if is_notice else "leader_commit")
        return (message.term, announced) == (term, index)

    claim = f"learns that entry {index} is committed"
    return CitedStep.receiving(node, AppendEntries | CommitNotice, claim, matches, first=True)


def reply(leader: NodeId, follower: NodeId | None = None) -> CitedStep:
    """Cite the latest reply that a leader has received from a follower."""

    def describe(message: Any) -> str:
        sender = follower or "a follower"
        if isinstance(message, AppendAccepted):
            text = f"{sender}'s acknowledgment of entry {message.match_index}"
        elif isinstance(message, AppendRejected):
            text = f"{sender}'s rejection"
        else:
            text = f"{sender}'s reply to a snapshot"
        return f"gets {text} and heartbeat {message.round}, in term {message.term}"

    kind = AppendAccepted | AppendRejected | InstallSnapshotReply
    return CitedStep.receiving(leader, kind, describe, source=follower)


def arrival(node: NodeId, request: Any, description: str) -> CitedStep:
    """Cite the first arrival of a message, which `description` names."""
    claim = f"gets {description}"
    return CitedStep.receiving(node, type(request), claim, lambda m: m == request, first=True)
