"""The TCP settings of nodes, which the live driver sets and the simulator and relays imitate.

An *orphan* is a socket that its process has closed, but whose data or FIN is unacknowledged. By
default, Linux retransmits those for 100 s, and then forgets the connection without telling the
peer. Partitions in tests last only seconds, so nodes give up sooner. Weaklink's own clients do not.
"""

from __future__ import annotations

from collections.abc import Collection

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.nemesis.actions import CLIENTS

MIN_RETRANSMIT_DELAY = 200 * MS
# After this long without an acknowledgment, Linux sends no new data. The first retransmission is
# only a tail loss probe.
FIRST_TIMEOUT = 2 * MIN_RETRANSMIT_DELAY

ORPHAN_SYSCTLS = {"tcp_orphan_retries": "2"}
# Linux 6.15 can limit the backoff, so that connections recover soon after a link is healed. It
# derives its timeouts from that limit: with the default numbers of retries, `connect` would fail
# after 7 s and `send` after 15 s, which would rescue programs that set no timeout. These numbers
# are the largest that Linux accepts, and give two and four minutes.
BACKOFF_SYSCTLS = {"tcp_rto_max_ms": "1000", "tcp_syn_retries": "127", "tcp_retries2": "255"}


def select_tcp_sysctls(supported: Collection[str]) -> dict[str, str]:
    """Return the TCP settings of a node, given the names in its kernel's net.ipv4."""
    return ORPHAN_SYSCTLS | (BACKOFF_SYSCTLS if BACKOFF_SYSCTLS.keys() <= set(supported) else {})


def get_orphan_timeout(host: str) -> Nanos:
    """Return the time after a loss from which an orphan on `host` no longer retransmits."""
    # Clients have the default settings of Linux, and nodes have ORPHAN_SYSCTLS.
    return (103 if host == CLIENTS else 2) * SECOND
