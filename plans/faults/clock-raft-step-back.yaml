title: Raft elects a leader after the clocks step back
description: >
  The followers last hear from the leader while their clocks are ten minutes ahead. The leader is
  then killed, and the clocks step back. An election must not wait until the clocks have caught
  up with that last contact. `weaklink fuzz` found this bug.
system: raft
nodes: 3
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: bump-clock, targets: all, delta: 10m, at: 1s, duration: 1050ms}
  - {fault: kill, targets: leader, at: 2s, duration: 2s}
time_limit: 6s
concurrency: 10
rate: 100
