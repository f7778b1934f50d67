title: beanstalkd with synced writes loses no jobs in a power failure
description: >
  Like beanstalkd-unsynced, but with `-f0`, so each job is synced before it is acknowledged.
  From Debian: beanstalkd.
system:
  command: [beanstalkd, -l, "{address}", -p, "{client}", -b, "{data}", -f0]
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
