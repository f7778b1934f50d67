"""The invariants of CRAQ, and the rules for each step of its nodes in a simulated run.

"Chain Replication" is van Renesse and Schneider, "Chain Replication for Supporting High Throughput
and Availability" (OSDI 2004), and "CRAQ" is Terrace and Freedman, "Object Storage on CRAQ" (USENIX
ATC 2009). The papers assume that a failed node stops. The rules for leases and disks follow from
what replaces that assumption here; see systems.craq.node and systems.craq.manager.

Each incarnation of a replica or a manager has a monitor, which keeps its own record of what the
node has received, sent and synced. A wrong step is reported even if it does no damage in this run.

    replica        passes each message and effect to the rules; checks the log and commits
    disk           what a replica has synced, and the versions, locks and requests in it
    membership     a replica's place in its chain, its joining, and its lease
    reads          replies to reads and to version queries
    transactions   two-phase commit
    manager        leases, evictions and joins
    cite           the earlier steps that a violation shows in its picture
    meanings       what each code means

The modules `chains` and `versions` have the invariants of states, which are checked periodically.
"""
