"""The kinds of arrow in an anomaly's proof, and the words and colors with which they are shown."""

from __future__ import annotations

from msgspec import Struct

from weaklink.harness.report.palette import MUTED_COLOR, RED

_BLUE = "#0B63CE"
_BLACK = "#111111"
_GREEN = "#1F7A33"
_PURPLE = "#6F42C1"


class EdgeKind(Struct, frozen=True):
    """One reason why an operation must precede another.

    Attributes:
        words: What the earlier operation did, in plain words.
        term: The name of this order in the literature.
        color: The color of the arrow.
    """

    words: str
    term: str
    color: str

    @property
    def title(self) -> str:
        """The words and the term, as in "its result was seen (reads-from)"."""
        return f"{self.words} ({self.term})"


REQUIRED_ORDER = EdgeKind("must come first", "required by the guarantee", _PURPLE)
EDGE_KINDS = {
    "rt": EdgeKind("finished before the next one began", "real-time order", MUTED_COLOR),
    "process": EdgeKind("the same client did it first", "session order", _GREEN),
    "wr": EdgeKind("the next one saw its effect", "reads-from", _BLUE),
    "ww": EdgeKind("made its change before the next one", "version order", _BLACK),
    "rw": EdgeKind("did not see the next one's effect", "anti-dependency", RED),
    "fifo": EdgeKind("its element left the queue first", "FIFO order", _PURPLE),
    "zxid": EdgeKind("comes first in the servers' log", "zxid order", _BLACK),
    "revision": EdgeKind("comes first in the servers' log", "revision order", _BLACK),
    "older": EdgeKind("its result is older than the next one's", "version order", RED),
    "delivery": EdgeKind("reached the client first", "delivery order", _GREEN),
    "required": REQUIRED_ORDER,
}


def get_edge_kind(name: str) -> EdgeKind:
    """Return the kind of an edge. One that a user's checker defines is a required order."""
    return EDGE_KINDS.get(name, REQUIRED_ORDER)
