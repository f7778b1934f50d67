title: Live latency of clean reads, dirty reads and writes (CRAQ, figure 9)
description: >
  Some clients read one object while others write it continuously, so the head almost always has a
  dirty version. All processes share one machine, so only the order of the latencies is meaningful.
driver: live
system: {name: craq, managers: 1, ensemble: 0}
workload: {name: load, keys: 1, writers: 3}
concurrency: 6
rate: unlimited
time_limit: 3s
recovery_time: 0s
