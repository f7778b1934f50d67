title: Without the watch, a reader of a Ready file reads a mix of two configurations
description: >
  The same writer; but a reader only looks whether /ready is there. Where the writer begins to
  change the configuration just then, the reader finds some parts old and some new, and does not
  know. Invalid with every seed.
system: zookeeper
workload: {name: config, watch: false}
nemesis:
  - {fault: kill, targets: leader, interval: 6s}
time_limit: 20s
concurrency: 10
rate: 90
expect: {config: invalid}
