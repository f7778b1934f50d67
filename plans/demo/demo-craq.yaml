title: CRAQ's reads do not go stale
description: >
  CRAQ also answers reads at any replica, but one with a dirty version asks the tail, and one whose
  lease has run out answers nothing: those who read through n3 wait while it is cut off, and the
  history is linearizable. The same workload under the same faults as demo-zookeeper.
system: craq
workload: {name: register, keys: 5, readers: {node: n3, threads: 3}}

nemesis:                       # the same faults in demo-zookeeper and demo-craq
  - {fault: partition, targets: [n3], at: 1s, duration: 7s}
  - {fault: packet, targets: [n2], delay: 30ms, jitter: 10ms, at: 6s, duration: 6s}
  - {fault: kill, targets: [n1], at: 14s, duration: 3s}
time_limit: 20s
concurrency: 9
rate: 150
