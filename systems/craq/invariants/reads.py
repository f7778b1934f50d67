"""The rules for replies to reads and to version queries (CRAQ, 2.3 and 2.4)."""

from __future__ import annotations

from typing import Any

from weaklink.harness.base.cited_steps import CitedStep
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.formatting import format_value
from weaklink.harness.interfaces.state_machine import Message
from weaklink.systems.craq.invariants import cite
from weaklink.systems.craq.invariants.disk import RequestId, SyncedChainState
from weaklink.systems.craq.invariants.membership import MembershipRules
from weaklink.systems.craq.message import KEY_MIGRATED, Reply, Request, VersionQuery, VersionReply
from weaklink.systems.craq.read_path import StalenessBound


class ChainReadRules:
    """Checks each answer against the replica's synced log, whether or not it is stale.

    `bound` is None if reads are strongly consistent.

    Attributes:
        keys: The key of each read and version query that the replica has received.
    """

    def __init__(
        self, disk: SyncedChainState, membership: MembershipRules, bound: StalenessBound | None
    ) -> None:
        self.keys: dict[RequestId, Any] = {}
        self._node = membership.node
        self._disk = disk
        self._membership = membership
        self._bound = bound
        self._served_versions: dict[Any, int] = {}

    def on_request(self, request: Request | VersionQuery) -> None:
        self.keys[request.client, request.id] = request.key

    def check_reply(
        self, client: str, reply: Reply, cause: Message, committed_seq: int, now: Nanos
    ) -> None:
        """Check the answer to a read, which the message `cause` has triggered."""
        key = self.keys[client, reply.id]
        clean = self._disk.find_version(key, committed_seq)
        expected = (clean.version, clean.value)
        if self._is_answer_of_tail(cause, (client, reply.id)):
            if reply.version == cause.version or cause.version > clean.version:
                expected = (cause.version, self._find_value(key, cause.version))
        elif not self._may_be_stale(key, committed_seq, now):
            self._check_clean(key, committed_seq, "answered a read", now)
        if (reply.version, reply.value) != expected:
            version, value = expected
            raise self._make_error(
                f"answered a read of key {key} with {format_value(reply.value)} as version "
                f"{reply.version}, but the committed one is {format_value(value)} as version "
                f"{version}",
                cite.version(self._node, key, version),
                cite.version(self._node, key, reply.version),
                cite.commit(self._node, committed_seq),
            )
        if self._bound is None:
            return
        if reply.version < self._served_versions.get(key, 0) and not reply.asked_tail:
            raise self._make_error(
                f"answered a read of key {key} with version {reply.version}, after an earlier one "
                f"with version {self._served_versions[key]}",
                cite.version(self._node, key, reply.version),
                cite.version(self._node, key, self._served_versions[key]),
                CitedStep.sending(
                    self._node,
                    Reply,
                    f"answers with version {self._served_versions[key]}",
                    lambda earlier: earlier.version == self._served_versions[key],
                ),
            )
        self._served_versions[key] = reply.version

    def check_version_reply(self, reply: VersionReply, committed_seq: int, now: Nanos) -> None:
        """Check that only the tail answers a version query, and with its committed version."""
        if not self._membership.is_tail:
            raise self._make_error(
                "answered a version query, but is not the tail", self._membership.cite_layout()
            )
        if reply.version == KEY_MIGRATED:
            return
        key = self.keys[reply.client, reply.id]
        self._check_clean(key, committed_seq, "answered a version query", now)
        version = self._disk.find_version(key, committed_seq).version
        if reply.version != version:
            raise self._make_error(
                f"answered a version query for key {key} with version {reply.version}, but has "
                f"committed version {version}",
                cite.version(self._node, key, version),
                cite.version(self._node, key, reply.version),
            )

    def _is_answer_of_tail(self, message: Message, read: RequestId) -> bool:
        return (
            type(message) is VersionReply
            and (message.client, message.id) == read
            and message.epoch == self._membership.chain.epoch
            and message.version != KEY_MIGRATED
        )

    def _find_value(self, key: Any, number: int) -> Any:
        """Return the value of a version that the tail has committed."""
        for version in reversed(self._disk.versions.get(key, ())):
            if version.version == number:
                return version.value
        prepared = self._disk.find_prepared_write(key)
        return prepared.value if prepared and prepared.version == number else None

    def _check_clean(self, key: Any, committed_seq: int, action: str, now: Nanos) -> None:
        """Check that no other replica can have committed a newer version than this one."""
        disk = self._disk
        self._membership.check_serving(action, now)
        chain_count = len(self._membership.layout.chains)
        last_seq = len(disk.log)
        if disk.find_version(key, last_seq).seq > committed_seq:
            problem = "has a dirty version"
        elif disk.open_txns and disk.find_prepared_write(key):
            problem = "has a write of an undecided transaction"
        elif not disk.owns_key(key, last_seq, chain_count):
            problem = "belongs to another chain"
        else:
            return
        raise InvariantViolationError(
            f"{self._node} {action} from its own state, but key {key} {problem}",
            code="craq-dirty-read",
            node=self._node,
            steps=[
                cite.entry_where(
                    self._node,
                    lambda entry: (
                        entry.migration or any(write.key == key for write in entry.writes)
                    ),
                ),
                cite.commit(self._node, committed_seq),
            ],
        )

    def _may_be_stale(self, key: Any, committed_seq: int, now: Nanos) -> bool:
        """Return whether the clean version of `key` is certainly within the bound of a weak read.

        Every commit passes through a member that has a lease. The clean version was therefore
        current until the next version arrived, or until the lease expired.
        """
        bound = self._bound
        if bound is None or not self._membership.has_joined:
            return False
        current_until = min(now, self._membership.lease_expiry)
        dirty_count = 0
        for version in reversed(self._disk.versions.get(key, ())):
            if version.seq <= committed_seq:
                break
            dirty_count += 1
            current_until = min(current_until, version.arrived_at)
        has_lease = now <= self._membership.lease_expiry
        if bound.versions is not None and not (has_lease and dirty_count <= bound.versions):
            return False
        return bound.time is None or now - current_until <= bound.time

    def _make_error(self, problem: str, *steps: CitedStep) -> InvariantViolationError:
        return InvariantViolationError(
            f"{self._node} {problem}",
            code="craq-wrong-version",
            node=self._node,
            steps=steps,
        )
