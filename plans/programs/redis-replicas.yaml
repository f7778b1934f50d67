title: Redis replicas serve stale reads
description: >
  This plan needs no adapter: it defines a primary, two replicas and the clients' commands. Each
  client reads from its own node, even while that replica is isolated. From Debian: redis-server.
system:
  command: [sh, -c, "[ {number} = 1 ] || set -- --replicaof {n1}; exec redis-server --port {client} --dir {data}
    --bind {address} --protected-mode no --appendonly yes --replica-announce-port {public_client} $@"]
  peer_format: "{address} {client}"
  client:
    redis:
      read: [GET, "k{key}"]
      write: [SET, "k{key}", "{value}"]
driver: live
workload: register
nemesis:
  - {fault: partition, targets: {together: [n2, n3]}, interval: 3s}
time_limit: 12s
rate: 50
expect: {linearizable: invalid}
