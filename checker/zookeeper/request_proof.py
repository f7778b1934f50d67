"""The edges and labels that proofs about ZooKeeper's requests have in common."""

from __future__ import annotations

from weaklink.checker.base.proof_builder import ProofBuilder
from weaklink.checker.zookeeper.committed_log import ZXID_INDEX_MASK, CommittedLog
from weaklink.checker.zookeeper.request import WRITE, ZooKeeperCall
from weaklink.harness.history.formatting import format_zxid


class RequestProof(ProofBuilder):
    """A proof that labels each of its requests with its zxid."""

    def __init__(self, culprit: ZooKeeperCall | None, *related: ZooKeeperCall | None) -> None:
        super().__init__(culprit, *related)
        for req in (culprit, *related):
            if req and req.position is not None:
                # The zxid of a write that got no reply is taken from the log.
                self.cite_position(req, action="logged" if req.is_indeterminate else "")

    def quote_log(self, log: CommittedLog, *zxids: int) -> None:
        """Draw the entry of `log` at each zxid, or the entry that took its place."""
        for zxid in sorted(zxids):
            missing = f"The log has no zxid {format_zxid(zxid)}"
            if entry := log.entry_at(zxid):
                self.exhibits.append(entry.quote())
            elif (rival := log.find_rival(zxid)) and log.covers(zxid):
                self.exhibits.append(rival.quote())
                self.notes.append(
                    f"{missing}. It would be entry {zxid & ZXID_INDEX_MASK}, but that entry has "
                    f"zxid {format_zxid(rival.position)}, from another leader."
                )
            elif rival:
                self.exhibits.append(rival.quote(remark="the last entry"))
                self.notes.append(
                    f"{missing}. It ends earlier, at zxid {format_zxid(rival.position)}, with an "
                    "entry of a newer leader, which no entry of an older leader may follow."
                )
            elif log.entries:
                self.notes.append(f"No server reported the entry at zxid {format_zxid(zxid)}.")

    def add_session_order(self, first: ZooKeeperCall, second: ZooKeeperCall) -> None:
        """Add the edge which says that one session sent `first` before `second`."""
        self.add_edge(first, second, "process", self.format_session_order(first, second))

    def format_session_order(self, first: ZooKeeperCall, second: ZooKeeperCall) -> str:
        """Return a sentence which says that one session sent `first` before `second`."""
        sentence = f"One session sent {self.name(first)} before {self.name(second)}"
        if first.seq is None or second.seq is None:
            return f"{sentence}."
        return f"{sentence} (as its requests {first.seq} and {second.seq})."

    def add_zxid_order(self, first: ZooKeeperCall, second: ZooKeeperCall) -> None:
        """Add the edge which says that their zxids put `first` before `second`.

        `first` must have the lower zxid, unless it is a write and `second` is not.
        """
        first_name = self.name(first)
        second_name = self.name(second)
        first_at = f"zxid {format_zxid(first.position)}"
        second_at = f"zxid {format_zxid(second.position)}"
        if first.kind == WRITE and second.kind == WRITE:
            kind = "zxid"
            label = (
                f"The servers applied {first_name} at {first_at}, and {second_name} later, at "
                f"{second_at}."
            )
        elif first.kind == WRITE:
            kind = "wr"
            label = (
                f"{second_name} saw the state at {second_at}. That includes {first_name}, which "
                f"was applied at {first_at}."
            )
        elif second.kind == WRITE:
            kind = "rw"
            label = (
                f"{first_name} saw the state at {first_at}. That lacks {second_name}, which was "
                f"applied only at {second_at}."
            )
        else:
            kind = "zxid"
            label = (
                f"{first_name} saw the state at {first_at}. {second_name} saw a newer state, at "
                f"{second_at}."
            )
        self.add_edge(first, second, kind, label)
