title: Without a watch on the ready znode, readers see mixed configurations
description: >
  The writer is the same as in the config plan, but a reader only checks that /ready exists. If an
  update starts just after that, the reader unknowingly sees both old and new parts. Invalid with
  every seed.
system: zookeeper
workload: {name: zookeeper-config, watch: false}
nemesis:
  - {fault: kill, targets: leader, interval: 6s}
time_limit: 20s
concurrency: 10
rate: 90
expect: {config: invalid}
