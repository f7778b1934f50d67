title: memcached is linearizable under pauses
description: >
  Like memcached-killed, but the server is only paused. No read is stale.
  From Debian: memcached.
system:
  command: [memcached, -l, "{address}", -p, "{client}"]
  run_as_non_root: true
  client:
    text:
      read: {send: "get k{key}", response: "VALUE k{key} {flags} {size}\n{value}\nEND", not_found_on: END}
      write: {send: "set k{key} 0 0 {size}\n{value}", response: STORED}
driver: live
nodes: 1
workload: {name: register, keys: 3}
nemesis:
  - {fault: pause, targets: n1, at: 3s, duration: 500ms, every: 4s}
time_limit: 12s
concurrency: 5
rate: 100
