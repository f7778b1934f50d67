"""The part of a checkpoint that comes from the controller's memory."""

from __future__ import annotations

import pickle
from pathlib import Path
from typing import Any

from msgspec import Struct

from weaklink.apps.services.stubs.calls import StubCall
from weaklink.harness.history.node_state import NodeId

_STATE_FILE = "state"


class ControllerState(Struct, frozen=True):
    """What a restored run must share with the run that saved the checkpoint.

    Attributes:
        adapters: The result of `export_state` of each node's adapter.
        stub_calls: The calls to all stubs, in order.
        setup_wrote_data: As in `ExternalLauncher`.
        node_ports: The ports of all nodes, in order.
        relay_ports: The ports of the TCP relays, in the order of their creation.
        authority: The certificate and the key of the run's authority, if it has one.
        certificate: The key and the certificate of the stubs and relays, or b"".
        secrets: The credentials that clients have received, which the nodes may log again.
    """

    adapters: dict[NodeId, Any]
    stub_calls: list[StubCall]
    setup_wrote_data: dict[NodeId, bool]
    node_ports: list[int]
    relay_ports: list[int]
    authority: tuple[bytes, bytes] | None
    certificate: bytes
    secrets: list[str]

    def save(self, checkpoint: Path) -> None:
        """Write the state to a checkpoint's directory, or raise OSError."""
        (checkpoint / _STATE_FILE).write_bytes(pickle.dumps(self))

    @staticmethod
    def load(checkpoint: Path) -> ControllerState:
        """Read a checkpoint's state, or raise OSError. A store is private, and thus trusted."""
        state: ControllerState = pickle.loads((checkpoint / _STATE_FILE).read_bytes())
        return state
