"""Lies that the harness tells on a system's behalf, one in a run, to see whether a plan notices.

They are told where a client is answered, or where its request goes to the system; or a node is
killed and loses its disk. Nothing in the system changes, and nothing that judges knows of them."""

from __future__ import annotations

from weaklink.harness.mutation.client import Lie
from weaklink.harness.mutation.data_loss import Forgotten
from weaklink.harness.mutation.response_mutations import Dropped, Half, Old, Twice

LIES: dict[str, type[Lie]] = {
    "dropped": Dropped,
    "old": Old,
    "twice": Twice,
    "half": Half,
    "forgotten": Forgotten,
}
