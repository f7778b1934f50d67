title: Redis Cluster loses the writes of an isolated master
description: >
  Six servers form a cluster of three masters, each with a replica. One master is isolated, and
  accepts writes for another second. Its replica then takes over, and these writes are lost. From
  Debian: redis-server.
system:
  command: [redis-server, --port, "{client}", --dir, "{data}", --protected-mode, "no", --appendonly, "yes",
    --cluster-enabled, "yes", --cluster-port, "{bus}", --cluster-node-timeout, "1000",
    --repl-diskless-sync-delay, "0"]
  ports: [client, bus]
  peer_format: "{address}:{client}"
  post_start: [redis-cli, --cluster, create, "{each_member}", --cluster-replicas, "1", --cluster-yes]
  client:
    redis: {read: [GET, "k{key}"], write: [SET, "k{key}", "{value}"]}
    follow_redirects: true                  # to the master that owns the key
driver: live
nodes: 6
workload: {name: register, keys: 12}
nemesis:
  - {fault: partition, targets: n1, at: 5s, duration: 5s}
time_limit: 14s
rate: 200
expect: {linearizable: invalid}
