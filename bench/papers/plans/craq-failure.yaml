title: A node failure reduces reads and briefly stalls writes (CRAQ, figures 10 to 12)
description: >
  A node of a saturated chain is killed. The remaining nodes keep serving reads. Writes stall until
  the manager detects the failure and the node's lease expires. After a restart, the node catches up
  and rejoins as the tail. The failure timeout and lease are the defaults, 0.5 and 0.6 s.
system: {name: craq, managers: 1, ensemble: 0, timeout: 2s}
workload: {name: load, keys: 500, writers: 8, write_rate: 100}
nemesis:
  - {fault: kill, targets: n2, at: 2s, duration: 2s}
concurrency: 98
rate: unlimited
time_limit: 6s
recovery_time: 0s
service_times:                    # ten times those of craq-mixed.yaml, to shorten the simulation
  request/read: 487us     # from the paper (figure 5)
  versionquery: 92.5us           # calibrated (figure 8)
  versionreply: 260us          # calibrated (figure 8)
  request/write: 1614us   # calibrated (figure 5)
  update: 1614us          # assumed equal to the head's time
  ack: 200us              # an estimate
driver_options: {latency: 200us, jitter: 0, fsync: 0, warmup: 1s, cooldown: 50ms, check_every: 100000}
