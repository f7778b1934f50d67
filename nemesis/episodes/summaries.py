"""What each standard episode does, in the words of the table in docs/standard-test.md."""

from __future__ import annotations

# The episodes that are missing have one or two faults, whose names say enough.
EPISODE_SUMMARIES = {
    "one-client": "No faults. One request is sent at a time, through each node",
    "no-faults": "No faults. Concurrent requests race",
    "isolate": "A node is cut off from its peers, but not from its clients",
    "isolate-briefly": "A node is slowed, and then cut off just until another takes over",
    "pause": "A node is frozen until another has taken over",
    "late-leader": "The leader is frozen, but resumes just before another would take over",
    "unheard-leader": (
        "The leader's messages are delayed until it has been replaced, but it still hears the "
        "others"
    ),
    "slow-replica": "Messages to a node are delayed by almost the clients' timeout",
    "crash": "A node's messages are delayed, and then the node is killed",
    "torn-write": "A node loses power in the middle of a write, and misses many updates",
    "stale-candidate": (
        "A node falls behind, and the others are killed. Only some restart at first, so the "
        "outdated node may be elected"
    ),
    "stale-restart": "The leader is cut off, all nodes are killed, and it restarts first",
    "power-failure": "The disks stall, and then all nodes lose power",
    "torn-write-all": (
        "All nodes lose power during their writes, and the followers crash again just after they "
        "recover"
    ),
    "crash-all": "All nodes are killed",
    "rolling-restart": "All nodes restart in turn",
    "failed-write": "Writes to files fail on all nodes. The nodes may exit, and are then restarted",
    "failed-sync": "Like `failed-write`, but syncs fail",
    "far-behind": (
        "A node is cut off until the others take a snapshot (at most 5 s or 1,200 writes). It "
        "catches up, and others are killed until it must lead"
    ),
    "two-services": (
        "A separate coordinator, if the system has one, restarts while a replica is cut off"
    ),
    "isolate-minority": "In a cluster of five nodes or more, two are cut off together",
    "partial-partition": "Two nodes cannot reach each other, but both reach the rest",
    "lossy-links": "Messages are lost, duplicated and reordered",
}
