title: A restarted CRAQ manager waits for earlier leases to expire
description: >
  A single manager stores the layout on its own disk. It is killed and restarted while a replica is
  isolated but still has clients. The manager does not remember its grants, so it waits for a full
  lease period before it forms a chain without that replica.
system: {name: craq, managers: 1, ensemble: 0, lease: 1500ms}
workload: {name: register, keys: 2, read_ratio: 0.8, round_robin_reads: true}
nemesis:
  - {fault: partition, targets: {one_of: [tail, middle, head]}, at: 1900ms, duration: 3s, every: 6s}
  - {fault: kill, targets: manager, at: 2s, duration: 200ms, every: 6s}
time_limit: 20s
concurrency: 24    # writes block during a partition, and some clients must be left to read
rate: 100
