"""What a violation of each of Raft's rules means, for its picture and for codes.md."""

RAFT_RULES = {
    "raft-election-safety": (
        "Two nodes were leader in the same term. A node that crashed before it had synced that "
        "term does not count."
    ),
    "raft-leader-completeness": "A leader lacks an entry that was committed in an earlier term.",
    "raft-log-matching": "A leader sent entries that are not those of its log.",
    "raft-log-term-order": "The terms in a log decrease.",
    "raft-term-regressed": "A node's term decreased.",
    "raft-double-vote": "A node voted for two candidates in one term.",
    "raft-vote-forgotten": "A node erased its vote within a term.",
    "raft-invalid-vote": (
        "A node granted a vote or a pre-vote to a candidate whose term or log rules it out."
    ),
    "raft-vote-denied": "A node denied a vote or a pre-vote without a reason.",
    "raft-vote-during-lease": "A node voted while a leader might still hold a lease.",
    "raft-votes-miscounted": (
        "A candidate counted a vote that it had not received in its term, or won without a "
        "majority."
    ),
    "raft-invalid-campaign": (
        "A node started an election without pre-votes or a transfer, or described its log wrongly."
    ),
    "raft-invalid-term-change": "A node ignored a later term, or entered a term without a cause.",
    "raft-invalid-enrollment": (
        "A node claimed or confirmed a disk as the original one without evidence."
    ),
    "raft-state-not-synced": (
        "A node used or revealed a term, a vote or an entry that was not on its disk."
    ),
    "raft-not-leader": "A node acted as the leader of a term that it had not won.",
    "raft-leader-append-only": "A leader overwrote an entry, or created one for another term.",
    "raft-deletion-without-conflict": (
        "A follower deleted entries that did not conflict with the leader's."
    ),
    "raft-invalid-acknowledgment": (
        "A follower acknowledged an entry, a snapshot or a heartbeat that it did not have."
    ),
    "raft-entries-rejected": "A follower rejected entries although its log matched.",
    "raft-replies-miscounted": (
        "A leader credited a follower with an acknowledgment that it had not sent."
    ),
    "raft-commit-without-majority": (
        "A leader committed an entry that no majority had acknowledged."
    ),
    "raft-commit-of-earlier-term": (
        "A leader committed an entry of an earlier term by counting its replicas."
    ),
    "raft-follower-commit-ahead": (
        "A follower committed an entry that the leader had not committed, or that might not match."
    ),
    "raft-uncommitted-entry-exposed": (
        "A node applied an uncommitted entry, or reported it as committed."
    ),
    "raft-invalid-snapshot": (
        "A snapshot had uncommitted data, lost data, or kept conflicting entries."
    ),
    "raft-early-transfer": (
        "A leader told a follower to take over before the follower had its whole log."
    ),
    "raft-request-applied-twice": "A retried request changed the state again.",
    "raft-wrong-reply": "A write was answered with the result of another entry.",
    "raft-commit-regressed": "A node's commit index decreased.",
    "raft-commit-conflict": "Two nodes committed different entries at the same index.",
    "raft-committed-entry-lost": "A node deleted an entry that it had committed.",
    "raft-committed-entry-not-applied": "A node did not apply a committed entry.",
    "raft-state-divergence": "Two nodes have different states after the same entry.",
    "raft-membership-not-in-log": "A node does not use the latest configuration in its log.",
    "raft-membership-missed": "A snapshot does not have the configuration of its last entry.",
    "raft-membership-jump": "Two consecutive configurations differ by more than one voter.",
    "raft-membership-overlap": (
        "A leader changed the configuration before it had committed the previous change and an "
        "entry of its term."
    ),
    "raft-term-behind-log": "A node's term is lower than that of its last entry.",
    "raft-stale-read-index": (
        "A read or a sync was allowed to miss an entry that was committed before it began."
    ),
    "raft-unconfirmed-read": (
        "A read or a sync was answered although no leader had confirmed, after it arrived, that it "
        "still led."
    ),
    "raft-lease-overlap": "A leader held its lease after the election of its successor.",
}
