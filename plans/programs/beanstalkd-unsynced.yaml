title: beanstalkd with periodic syncs loses jobs in a power failure
description: >
  beanstalkd syncs its log every two seconds here (`-f2000`; the default is 50 ms). A power failure
  loses the jobs accepted since the last sync. From Debian: beanstalkd.
system:
  command: [beanstalkd, -l, "{address}", -p, "{client}", -b, "{data}", -f2000]
  client:
    text:
      enqueue: {send: "put 0 0 60 {size}\n{value}", response: "INSERTED {id}"}
      dequeue:
        - {send: reserve-with-timeout 0, response: "RESERVED {id} {size}\n{value}", not_found_on: TIMED_OUT}
        - {send: "delete {id}", response: DELETED}
driver: live
nodes: 1
workload: {name: queue, put_ratio: 0.7, duplicates: true}
nemesis:
  - {fault: lose-unsynced, targets: n1, at: 3s, duration: 500ms, every: 4s}
time_limit: 12s
concurrency: 5
rate: 100
expect: {queue: invalid}
