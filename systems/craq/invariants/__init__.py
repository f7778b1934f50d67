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

The rules, by step, with the section of "Chain Replication" (CR) or of "CRAQ":

- *Appending.* Only the head creates entries, once for each request, with each key's next version.
  Another member takes them in order from its predecessor, in the same epoch. (CR, 3; CRAQ, 2.3.)
- *Forwarding or acknowledging.* The entries are synced. (CR, 3.1.)
- *Committing.* The tail commits, under a lease. Another replica commits only what its successor
  reports as committed. A client gets only a committed outcome. (CR, 3; CRAQ, 2.3.)
- *Reading.* The key is clean and the replica has a lease, or the tail has named the version. (CRAQ,
  2.3.)
- *Reading with weak consistency.* The version is committed, within the bound, and no older than the
  replica's previous answer. (CRAQ, 2.4.)
- *Joining.* A new member does not serve, commit or report that it has caught up before it has its
  neighbor's log. A full member discards no entry. (CR, 3.1; CRAQ, 5.3.)
- *Two-phase commit.* Locked keys are not used. A coordinator commits only if all chains vote yes,
  and participants follow it. Each message reports a committed entry. (CRAQ, 4.1.3.)
- *Moving slots.* The source sends its keys after it has committed the handover. The target reports
  the move after it has committed the last chunk. (Not in the papers.)
- *Granting a lease.* The holder is a member, and the lease ends before the manager's own session
  can. (Not in the papers.)
- *Changing a chain.* The members keep their order, a member with all committed entries has
  confirmed its disk, and the leases of evicted replicas have expired. (CR, 3.1.)
"""
