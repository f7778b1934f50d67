"""All claims in table order: the thirteen from the lectures, then the papers' figures."""

from __future__ import annotations

from bench.papers import (
    chain_replication_claims,
    chain_replication_figures,
    chain_vs_quorum,
    craq_figures,
    general_claims,
    live_claims,
    lock_herd_effect,
    zookeeper_claims,
    zookeeper_figures,
)
from bench.papers.experiment import PaperClaim
from weaklink.harness.base.errors import UserError, suggest_spelling

CLAIMS: tuple[PaperClaim, ...] = (
    *general_claims.LINEARIZABILITY_CLAIMS,
    *zookeeper_claims.CLAIMS,
    *chain_replication_claims.CLAIMS,
    *general_claims.SLOW_REPLICA_CLAIMS,
    *chain_replication_figures.CLAIMS,
    *lock_herd_effect.CLAIMS,
    *chain_vs_quorum.CLAIMS,
    *craq_figures.CLAIMS,
    *zookeeper_figures.CLAIMS,
    *live_claims.CLAIMS,
)
# These start first, so that the workers finish at about the same time.
SLOWEST_CLAIMS = ("zookeeper-figure-5", "lock-counts", "craq-figure-10-12")


def select_claims(names: tuple[str, ...], *, live: bool) -> list[PaperClaim]:
    """Return the named claims, or all claims if `names` is empty.

    `live` applies only if `names` is empty, and selects whether to include live claims.

    Raises:
        UserError: If a name is unknown.
    """
    by_name = {claim.name: claim for claim in CLAIMS}
    for name in names:
        if name not in by_name:
            raise UserError(f"unknown claim {name!r}: {suggest_spelling(name, set(by_name))}")
    return [claim for claim in CLAIMS if (claim.name in names if names else live or not claim.live)]


def sort_for_execution(claims: list[PaperClaim]) -> list[PaperClaim]:
    """Order the slowest claims first, and live claims last because they must run alone."""
    rank = {name: i for i, name in enumerate(SLOWEST_CLAIMS)}
    return sorted(claims, key=lambda claim: (claim.live, rank.get(claim.name, len(rank))))
