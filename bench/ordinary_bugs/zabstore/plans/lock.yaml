driver: live
nodes: 3
workload: {name: lock, lease: 2s, fencing: true}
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
    mismatch_if: {status: 409}
    fail_if: {status: 503}
    http:
      acquire: {post: /locks/l/acquire, json: {ttl_ms: 2000}, value_path: value}
      release: {post: /locks/l/release, json: {token: "{token}"}}
