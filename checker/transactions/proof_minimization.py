"""Remove the transactions that a proof of a violation does not need."""

from __future__ import annotations

from weaklink.checker.base.minimize import minimize_subset
from weaklink.checker.interface import CheckBudget, Verdict
from weaklink.checker.transactions.cycle_proof import CycleProof
from weaklink.checker.transactions.isolation_levels import SESSION_LEVELS, IsolationLevel
from weaklink.checker.transactions.reads_from import ReadsFrom
from weaklink.checker.transactions.session_guarantees import check_session_level
from weaklink.checker.transactions.solver import LevelResult, check_level

MAX_TXNS_TO_MINIMIZE = 50  # A proof with more transactions is not minimized.


def check_any_level(
    reads_from: ReadsFrom, level: IsolationLevel, budget: CheckBudget
) -> LevelResult:
    """Check one of LEVELS or SESSION_LEVELS."""
    check = check_session_level if level in SESSION_LEVELS else check_level
    return check(reads_from, level, budget)


def minimize_proof(
    reads_from: ReadsFrom, proof: CycleProof, level: IsolationLevel, budget: CheckBudget
) -> CycleProof:
    """Remove unnecessary transactions from a proof that `level` is violated.

    `reads_from` says which transaction wrote the value of each read, and is used to recheck subsets
    of the transactions. The result may not be minimal if the budget runs out, or if the proof has
    more than MAX_TXNS_TO_MINIMIZE transactions.
    """
    acyclic: list[set[int]] = []  # No subset of these has a cycle either.

    def is_sufficient(subset: list[int]) -> bool:
        nonlocal proof
        kept = proof.transactions().intersection(subset)
        may_have_cycle = len(kept) > 1 and not any(kept <= txns for txns in acyclic)
        if may_have_cycle and kept != proof.transactions() and not budget.exceeded_limit():
            result = check_any_level(reads_from.restrict_to(sorted(kept)), level, budget)
            proof = result.proof or proof
            if result.verdict == Verdict.VALID:
                acyclic.append(kept)
        return proof.transactions() <= kept

    # Try to remove the latest transactions first.
    minimize_subset(sorted(proof.transactions(), reverse=True), is_sufficient, MAX_TXNS_TO_MINIMIZE)
    return proof
