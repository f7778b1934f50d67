title: ZooKeeper's reads go stale
description: >
  The ZooKeeper-like service answers reads at any replica from its own state. A third of the clients
  read through n3 only. While n3 is cut off from the others it goes on answering, and what it
  answers is old: the history is not linearizable, and the service never promised that it would be.
  The same workload under the same faults as demo-craq.
system: zookeeper
workload: {name: register, keys: 5, readers: {node: n3, threads: 3}}
expect: {linearizable: invalid}

nemesis:                       # the same faults in demo-zookeeper and demo-craq
  - {fault: partition, targets: [n3], at: 1s, duration: 7s}
  - {fault: packet, targets: [n2], delay: 30ms, jitter: 10ms, at: 6s, duration: 6s}
  - {fault: kill, targets: [n1], at: 14s, duration: 3s}
time_limit: 20s
concurrency: 9
rate: 150
