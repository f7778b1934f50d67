title: Sessions move to a ZooKeeper server that has fallen behind
description: >
  A partition keeps n3 from learning of new writes. The clients then lose the other two servers, and
  try to move their sessions to n3, which must refuse those that have seen a newer state.
system: zookeeper
workload: tree
nemesis:
  - {fault: partition, targets: n3, at: 1s, duration: 4s}
  - {fault: partition, links: [[n1, clients], [n2, clients]], at: 2s, duration: 2s}
time_limit: 6s
