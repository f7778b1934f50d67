"""What a violation of each of CRAQ's rules means, for its picture and for codes.md."""

CRAQ_RULES = {
    "craq-layout-conflict": "Two different layouts have the same version.",
    "craq-epoch-conflict": "Two different chains have the same epoch.",
    "craq-chains-overlap": "A node belongs to two chains.",
    "craq-chain-length": "A chain is empty, or too long.",
    "craq-unsafe-reconfiguration": (
        "A manager changed a chain so that it could lose committed entries, for example by relying "
        "on a node that had not finished joining."
    ),
    "craq-eviction-during-lease": "A manager evicted a replica that might still hold a lease.",
    "craq-invalid-lease": (
        "A manager granted a lease to a node outside the chains, or one that lasts too long."
    ),
    "craq-serving-without-lease": (
        "A replica served reads or committed as the tail without a lease, or was ready to."
    ),
    "craq-invalid-layout-adopted": (
        "A replica adopted an older layout, or one that names another disk."
    ),
    "craq-acted-before-joining": (
        "A replica acted as a member before it had copied its neighbor's log."
    ),
    "craq-state-not-synced": (
        "A node used or passed on an entry or a layout that was not on its disk."
    ),
    "craq-invalid-entry": (
        "A replica appended an entry out of order, from the wrong node or epoch, or with the wrong "
        "version."
    ),
    "craq-request-applied-twice": "A head executed a retried request again.",
    "craq-commit-without-ack": (
        "A replica other than the tail committed an entry without its successor's acknowledgment."
    ),
    "craq-uncommitted-entry-exposed": (
        "A reply, acknowledgment, vote, decision or migration message reported an entry that was "
        "not committed."
    ),
    "craq-dirty-read": (
        "A replica answered from its own state for a key that was dirty, undecided or moved."
    ),
    "craq-wrong-version": (
        "A read or a version query returned another version than the committed one."
    ),
    "craq-lock-ignored": "A head used a key that an undecided transaction had locked.",
    "craq-invalid-decision": (
        "A chain ended a transaction without the votes or the decision that the outcome needs."
    ),
    "craq-clean-version-mismatch": (
        "The version of a key that a node would return is not the one that it last committed."
    ),
    "craq-dirty-version-not-in-log": (
        "A node has an uncommitted version that no entry of its log wrote."
    ),
    "craq-log-divergence": "The logs of a chain differ.",
    "craq-ahead-of-predecessor": "A node has more entries than its predecessor.",
    "craq-committed-entry-lost": (
        "A node that is up to date lacks committed entries, or has discarded some."
    ),
    "craq-transaction-atomicity": "A transaction had different outcomes in two chains.",
    "craq-write-to-foreign-slot": "A chain committed a write to a slot that it does not own.",
    "craq-handover-of-foreign-slot": "A chain handed over a slot that it does not own.",
    "craq-takeover-without-handover": "A chain took over slots that were not handed over.",
    "craq-takeover-out-of-order": "A chain took over the parts of a migration out of order.",
    "craq-migration-ended-early": (
        "The manager finished a migration before the target chain had all the data."
    ),
    "craq-migration-mismatch": (
        "The data that was taken over differs from the data that was handed over."
    ),
}
