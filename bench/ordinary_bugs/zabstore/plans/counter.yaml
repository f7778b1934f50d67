driver: live
nodes: 3
workload: counter
nemesis: standard
system:
  command: [./zabstore, -mode, plain, -id, "{node}", -client, "{address}:{client}", -peer, "{address}:{peer}", -peers, "{peers}", -data, "{data}"]
  ports: [client, peer]
  peer_format: "{node}={address}:{peer}"
  timeout: 2s
  healthcheck: {get: /status}
  role: {get: /status, name: role, names: {leader: leader, follower: follower}, epoch: epoch}
  dump: {get: /dump}
  client:
    fail_if: {status: 503}
    http:
      add: {post: /counters/c, json: {value: "{value}"}}
      read: {get: /counters/c, value_path: value}
