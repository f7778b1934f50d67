"""A plan's words for the live driver."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from ipaddress import IPv4Network
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import MS, Nanos, duration
from weaklink.harness.base.errors import UserError, nearest
from weaklink.harness.plan.ssh_target import Access

AUTO, PROXY, NFT = "auto", "proxy", "nft"
FABRICS = (AUTO, PROXY, NFT)
OWN, SYSCALLS = "own", "syscalls"
DISKS = (AUTO, OWN, SYSCALLS)
NETWORK = "10.77.0.0/16"


class Options(Struct, frozen=True):
    """From a plan's `options`, times in ns. `base_port` is the first of the ports to use: for n
    nodes and managers n * n for links, then, on other machines, two a node; with 0 the machine
    chooses. The run starts `warmup` after the nodes; they go on for `settle` after its end, before
    they are asked what they hold.

    `fabric`: what lies between the nodes, the harness's proxy, or the hosts' packet filter; auto
    chooses. `disk`: how disks of databases are broken, by a file system of our own, or by
    the programs' syscalls; auto chooses. `network`: namespaces take a free /24 of it. How remote
    hosts are logged in on is said by words of its own (harness.plan.ssh_target).
    """

    base_port: int = 0
    warmup: Nanos = 0
    settle: Nanos = 200 * MS
    fabric: str = AUTO
    disk: str = AUTO
    network: str = NETWORK
    access: Access = Access()

    @classmethod
    def of(cls, words: Mapping[str, Any], members: int) -> Options:
        """The options in `words` for a cluster of `members`; words for the simulator are ignored.
        Raises UserError."""
        values: dict[str, Any] = {}
        for name in ("warmup", "settle"):
            if name in words:
                try:
                    values[name] = duration(words[name])
                except (ValueError, TypeError, AttributeError) as error:
                    raise UserError(f"driver_options.{name}: {error}") from error
        for name, choices in (("fabric", FABRICS), ("disk", DISKS)):
            values[name] = _one_of(choices, words.get(name, AUTO), name)
        access = Access.of(words)
        network = _network(words.get("network", NETWORK))
        base = _base_port(words.get("base_port", 0), members)
        return cls(base, network=network, access=access, **values)


WORDS = frozenset({*Options.__struct_fields__, *Access.__struct_fields__} - {"access"})


def _one_of(choices: Sequence[str], value: Any, name: str) -> str:
    if value in choices:
        return str(value)
    what = f"expected {', '.join(choices)}, got {value!r}; {nearest(str(value), choices)}"
    raise UserError(f"driver_options.{name}: {what}")


def _base_port(value: Any, members: int) -> int:
    last = 65_536 - members * members - 2 * members
    if (
        isinstance(value, int)
        and not isinstance(value, bool)
        and (value == 0 or 1 <= value <= last)
    ):
        return value
    raise UserError(f"driver_options.base_port: expected a port from 1 to {last}, got {value!r}")


def _network(value: Any) -> str:
    try:
        if isinstance(value, str) and IPv4Network(value).prefixlen <= 24:
            return value
    except ValueError:
        pass
    raise UserError(f"driver_options.network: expected a network such as {NETWORK}, got {value!r}")
