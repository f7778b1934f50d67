title: memcached loses all data when it is restarted
description: >
  memcached is a cache, as its documentation says. Any sessions or locks that are stored in it are
  lost in a restart. From Debian: memcached.
system:
  command: [memcached, -l, "{address}", -p, "{client}"]
  run_as_non_root: true
  client:
    text:
      read: {send: "get k{key}", response: "VALUE k{key} {flags} {size}\n{value}\nEND", not_found_on: END}
      write: {send: "set k{key} 0 0 {size}\n{value}", response: STORED}
driver: live
nodes: 1
workload: {name: register, keys: 20}
nemesis:
  - {fault: kill, targets: n1, at: 3s, duration: 500ms, every: 4s}
time_limit: 12s
concurrency: 5
rate: 100
expect: {linearizable: invalid}
