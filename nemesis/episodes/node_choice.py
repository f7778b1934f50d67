"""Choose the nodes that the visits of a system without roles go to.

A leader handles more messages than its followers, and only its loss causes an outage. Traffic thus
finds it in a cluster of any size, and outages show whether the other nodes behave alike. Both are
guesses, which choose targets and never a verdict.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.targets import BUSIEST, RANKS, TargetName

BUSY_SHARE = 0.8  # A node with this share of the most traffic may differ from that one by chance.


class NodeChoice:
    """Stands in for the roles of a system that reports none."""

    def __init__(self) -> None:
        self._visit_counts: Counter[NodeId] = Counter()
        self._episode = ""
        self._visited: set[NodeId] = set()  # In the current episode.
        self._mattered: dict[TargetName, bool] = {}  # Whether its loss has ever caused an outage.

    def choose(
        self,
        episode: str,
        rank: TargetName,
        nodes: Sequence[NodeId],
        traffic: Mapping[NodeId, int],
    ) -> NodeId:
        """Return the one of `nodes` that `rank` stands for. Nodes that are alike take turns."""
        if episode != self._episode or rank.word == BUSIEST:
            self._visited.clear()
            # The episode's earlier visits were on other clusters, and went to these nodes.
            for word in RANKS[: RANKS.index(rank.word)]:
                self._visited.add(self._find_best(word, nodes, traffic))
        self._episode = episode
        chosen = self._find_best(rank.word, nodes, traffic)
        self._visited.add(chosen)
        self._visit_counts[chosen] += 1
        return chosen

    def _find_best(
        self, rank_word: str, nodes: Sequence[NodeId], traffic: Mapping[NodeId, int]
    ) -> NodeId:
        most = max(traffic.get(node, 0) for node in nodes)

        def find_priority(node: NodeId) -> tuple[bool, bool, int]:
            is_busy = traffic.get(node, 0) >= BUSY_SHARE * most
            is_wrong_kind = is_busy != (rank_word == BUSIEST)
            return node in self._visited, is_wrong_kind, self._visit_counts[node]

        return min(nodes, key=find_priority)

    def record_loss(self, rank: TargetName, *, caused_outage: bool) -> None:
        """Note how the system fared without the node that `rank` stood for."""
        self._mattered[rank] = self._mattered.get(rank, False) or caused_outage

    def is_redundant(self, rank: TargetName) -> bool:
        """Return whether the node that `rank` stands for behaves like that of the previous rank.

        That is so once all ranks have been lost, if no outage came from it, from the previous one
        or from a later one.
        """
        outages = [self._mattered.get(TargetName(rank.kind, word, rank.service)) for word in RANKS]
        position = RANKS.index(rank.word)
        return position > 0 and None not in outages and not any(outages[position - 1 :])
