system:
  command: [node, server.js, --id, "{node}", --listen, "{address}:{client}", --peer-listen, "{address}:{peer}",
    --peers, "{peers}", --data, "{data}", --mode, plain]
  ports: [client, peer]
  peer_format: "{node}={address}:{peer}"
  role: {get: /status, name: role, names: {primary: leader, backup: follower}}
  timeout: 2s
  client:
    redis:
      enqueue: [RPUSH, "q{key}", "{value}"]
      dequeue: [LPOP, "q{key}"]
workload: {name: queue, duplicates: false}
driver: live
nemesis: standard
