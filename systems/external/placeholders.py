"""What the nodes of a program are called: words in braces for whoever is started, and back from an
address that a program names to its node."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import urlsplit

from weaklink.harness.contracts.external_system import NodeAddress, NodeAddresses
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.external.clients.template import words_at, written

Words = Mapping[str, Any]
EACH = re.compile(r"\{(each_peer|each_member)\}")


class Names:
    """The `nodes`, each written like `member` in lists with this `separator`. `words` are those of
    each node that was started."""

    def __init__(self, nodes: Sequence[NodeId], member: str, separator: str) -> None:
        self._nodes, self._member, self._separator = nodes, member, separator
        self.words: dict[NodeId, Words] = {}
        self.others: Words = {}  # of other services
        self._at: dict[str, NodeId] = {}  # nodes, by all addresses that programs know

    def learn(self, me: NodeAddress, places: NodeAddresses, folder: str) -> Words:
        """The words of a node that listens here and reaches all at these places."""
        known = places.get(me.name, me)
        members = {name: self._written(place) for name, place in places.items()}
        peers = [text for name, text in members.items() if name != me.name]
        self.words[me.name] = {
            **self.others,
            **self._own(me),
            "data": f"{folder}/data",
            **{f"public_{name}": port for name, port in known.ports.items()},
            **members,
            me.name: self._written(me),
            "members": self._separator.join(members.values()),
            "peers": self._separator.join(peers),
            "each_member": list(members.values()),
            "each_peer": peers,
        }
        for place in (*places.values(), me):
            self._at |= {place.at(port): place.name for port in place.ports}
        return self.words[me.name]

    def placeholders(self, example: NodeAddress) -> list[str]:
        """Return the names that `learn` defines for nodes with the same ports as `example`."""
        names = Names(self._nodes, "", "")
        return [*self.others, *names.learn(example, dict.fromkeys(self._nodes, example), "")]

    def called(self, name: str) -> NodeId:
        """The node that a program calls so: by an address of whichever of its ports, or by its
        name.

        >>> names = Names(["n1"], "{node}", ",")
        >>> place = NodeAddress("n1", "127.0.0.1", {"client": 7000, "raft": 7001})
        >>> _ = names.learn(place, {"n1": place}, "")
        >>> names.called("http://localhost:7001/join"), names.called("n1")
        ('n1', 'n1')
        """
        address = urlsplit(name if "//" in name else f"//{name}").netloc
        return self._at.get(address.replace("localhost", "127.0.0.1"), name)

    def _written(self, place: NodeAddress) -> str:
        return written(self._member, self._own(place))

    def _own(self, place: NodeAddress) -> Words:
        return {"node": place.name, "number": self._nodes.index(place.name) + 1, **words_at(place)}


def arguments(command: Sequence[str | int], words: Words) -> list[str]:
    """A command with its words; an argument with {each_peer} or {each_member} is there once for
    each.

    >>> arguments(["x", "--join={each_peer}"], {"each_peer": ["n2:1", "n3:1"]})
    ['x', '--join=n2:1', '--join=n3:1']
    """
    found = []
    for argument in map(str, command):
        each = next((name for name in EACH.findall(argument) if name in words), "")
        some = [{**words, each: text} for text in words[each]] if each else [words]
        found += [written(argument, one) for one in some]
    return found
