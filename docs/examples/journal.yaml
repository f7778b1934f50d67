title: The assertions of a Go store hold while it is killed
system:
  command: [./journal, -listen, "{address}:{client}", -data, "{data}", "-bug=${BUG:-false}"]
  client:
    http:
      read: {get: "/{key}", not_found_on: 404}
      write: {put: "/{key}", text: "{value}"}
  logs: {forbid: ["^panic:"]}
driver: live
nodes: 1
workload: {name: register, keys: 3}
nemesis:
  - {fault: kill, at: 1s, duration: 200ms, every: 1500ms}
time_limit: 4s
recovery_time: 500ms
rate: 50
concurrency: 3
thresholds: {min_ok_ops_during_faults: 0}    # The only node is down during faults.
