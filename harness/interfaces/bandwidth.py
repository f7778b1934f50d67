"""The bandwidth of a network of state machines. nemesis/runtime/bandwidth.py has the model."""

from __future__ import annotations

import re
from typing import Annotated

from weaklink.harness.base.options import Options, ScalarType

_BANDWIDTH_PATTERN = r"(\d+(?:\.\d+)?) ?([kKMG]?)bit(?:/s)?"
_BITS_PER_UNIT = {"": 1, "K": 10**3, "M": 10**6, "G": 10**9}
_UNLIMITED = "unlimited"


def _parse_bandwidth(text: str) -> int:
    """Convert a bandwidth to bits per second, or to 0 if it is "unlimited".

    >>> _parse_bandwidth("100Mbit"), _parse_bandwidth("1.5 kbit/s"), _parse_bandwidth("unlimited")
    (100000000, 1500, 0)
    """
    if text == _UNLIMITED:
        return 0
    match = re.fullmatch(_BANDWIDTH_PATTERN, text)
    if match and (rate := round(float(match[1]) * _BITS_PER_UNIT[match[2].upper()])):
        return rate
    raise ValueError(f"expected a bandwidth such as 100Mbit, or `unlimited`, got {text!r}")


def _serialize_bandwidth(rate: int) -> str:
    return f"{rate}bit" if rate else _UNLIMITED


BitRate = Annotated[
    int,
    ScalarType(
        "a bandwidth such as 100Mbit",
        {"type": "string", "pattern": f"^({_BANDWIDTH_PATTERN}|{_UNLIMITED})$"},
        _parse_bandwidth,
        _serialize_bandwidth,
    ),
]


class BandwidthOptions(Options):
    """The options of both drivers that limit the network. Rates are in bits per second, or 0.

    Attributes:
        bandwidth: The rate at which each node can send, and also receive, such as `100Mbit`. All of
            its connections share it.
        link_bandwidth: The rate of each single connection, in each direction.
    """

    bandwidth: BitRate = 0
    link_bandwidth: BitRate = 0

    @property
    def is_limited(self) -> bool:
        """Whether messages take time to transmit."""
        return bool(self.bandwidth or self.link_bandwidth)
