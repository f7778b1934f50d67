title: "A replica's lease trusts its clock: set back, it serves what is old"
description: >
  The clock of one replica of a CRAQ chain is set back under its lease, and then nobody hears it
  any more. When by true time its lease is over, the manager takes it out of the chain, which goes
  on; by its own clock the lease runs for seconds more, and it answers reads from what it has.
system: craq
workload: {name: register, keys: 2, readers: {node: n3, threads: 4}}
nemesis:
  - {fault: bump-clock, targets: n3, delta: -5s, at: 1s, duration: 4s, every: 6s}
  - {fault: partition, targets: n3, at: 2s, duration: 2s, every: 6s}
time_limit: 20s
concurrency: 10
rate: 100
expect: {linearizable: invalid}
