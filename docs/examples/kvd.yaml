title: A small store is linearizable while its primary is killed and partitioned
system:
  command: [python3, docs/examples/kvd.py, --id, "{node}", --listen, "{address}:{client}",
    --peers, "{peers}", --data, "{data}", "--bug=${BUG:-}"]
  healthcheck: {log: serving, get: /health}
  role: {get: /status, name: role, names: {primary: leader, replica: follower}}
  timeout: 3s
  client:
    http:
      read: {get: "/kv/{key}", value_path: value, not_found_on: 404}
      write: {put: "/kv/{key}", json: {value: "{value}"}}
      cas: {put: "/kv/{key}", json: {old: "{old}", value: "{new}"}}
    mismatch_if: {status: 409}
driver: live
workload: {name: register, keys: 3}
nemesis:
  - {fault: kill, targets: leader, interval: 2s}
  - {fault: partition, targets: {one_of: [leader, one]}, interval: 1s}
time_limit: 8s
rate: 40
concurrency: 6
thresholds: {min_ok_ops_during_faults: 0}    # The store is unavailable without its primary.
