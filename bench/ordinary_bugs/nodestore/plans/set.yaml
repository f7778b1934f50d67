system:
  command: [node, server.js, --id, "{node}", --listen, "{address}:{client}", --peer-listen, "{address}:{peer}",
    --peers, "{peers}", --data, "{data}", --mode, plain]
  ports: [client, peer]
  peer_format: "{node}={address}:{peer}"
  role: {get: /status, name: role, names: {primary: leader, backup: follower}}
  timeout: 2s
  client:
    redis:
      add: [SADD, "s{key}", "{value}"]
      remove: [SREM, "s{key}", "{value}"]
      elements: [SMEMBERS, "s{key}"]
workload: set
driver: live
nemesis: standard
