title: Raft survives the loss of its leader during a membership change
description: >
  Messages are slow, so a removal or an addition takes several round trips. The leader is killed in
  the middle of it. The next leader either commits the new configuration or overwrites it, and the
  change is then requested again.
system: {name: raft, snapshot_every: 100}
nodes: 5
workload: {name: cas-register, keys: 3}
nemesis:
  - {fault: packet, targets: all, clients: false, delay: 15ms, jitter: 5ms, at: 500ms, duration: 12s}
  - {fault: membership, targets: {one_of: [follower, leader]}, interval: 1s}
  - {fault: kill, targets: leader, trigger: {receives: RaftAdminRequest}, trigger_delay: 25ms, duration: 600ms, interval: 500ms}
time_limit: 12s
concurrency: 6
rate: 60
driver_options: {check_every: 50}
