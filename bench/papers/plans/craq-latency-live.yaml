title: Live, a read is faster than a write, and a read beside writes lies between them (CRAQ, figure 9)
description: >
  Some clients read one object, and some write it without a pause, so that the head holds a dirty version
  nearly all the time. All processes share this machine, so the order is what counts.
driver: live
system: {name: craq, managers: 1, ensemble: 0}
workload: {name: load, keys: 1, writers: 3}
concurrency: 6
time_limit: 3s
recovery_time: 0s
