title: "Power cuts: what was not synced is lost, and nobody had been told of it"
description: >
  Syncs are slow, so that one is always under way when nodes are killed, all or most of them at
  once, and lose what they had written and not synced: a model of a power cut. A node that
  acknowledges what it has only written loses acknowledged writes here (live a kill alone would
  leave to the machine what was written); one that waits for its disk never does.
system: raft
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: slow-disk, targets: all, delay: 20ms, at: 500ms, duration: 18s}
  - {fault: lose-unsynced, targets: [all, majority], at: 1s, duration: 200ms, every: 1s}
time_limit: 20s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # while all are down nobody answers
