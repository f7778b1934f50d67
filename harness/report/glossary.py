"""Explain the terms of particular systems that an anomaly's plot uses."""

from __future__ import annotations

from weaklink.checker.proof.anomaly import Anomaly

_DEFINITIONS = {
    "zxid": (
        "A zxid is the number of a change in the servers' log, and higher means later. In 1:35, "
        "the 1 is the leader's epoch (term of office), and the 35 counts the changes."
    ),
    "znode": "A znode is an entry in ZooKeeper's tree of data, such as /a.",
    "revision": "A revision is the number of a change in the servers' log, and higher means later.",
}


def define_terms(anomaly: Anomaly, rule: str) -> str:
    """Return a definition of each such term that an anomaly or its rule uses, or else ""."""
    texts = [anomaly.headline, anomaly.message, rule, *anomaly.proof.explanation]
    texts += [edge.reason for edge in anomaly.proof.cycle]
    texts += anomaly.proof.positions.values()
    return " ".join(
        definition
        for term, definition in _DEFINITIONS.items()
        if any(term in text for text in texts)
    )
