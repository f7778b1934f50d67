title: ruststore, lock
system:
  command: [./target/release/ruststore, --mode, plain, --id, "{node}", --data, "{data}",
    --listen, "{address}:{client}", --peer-listen, "{address}:{peer}", --peers, "{peers}"]
  ports: [client, peer]
  peer_format: "{node}={address}:{peer}"
  healthcheck: {get: /status}
  role: {get: /status, name: role, names: {leader: leader, follower: follower}}
  timeout: 2s  # The server answers within 1.5 s, at worst with 503 (did not happen) or 504 (unknown).
  client:
    http:
      acquire: {post: /lock/l/acquire, json: {owner: "{holder}", lease_ms: 2000}, value_path: token, fail_on: [409, 503]}
      release: {post: /lock/l/release, json: {owner: "{holder}", token: "{token}"}, fail_on: [409, 503]}
workload: {name: lock, lease: 2s, fencing: true}
driver: live
nodes: 3
nemesis: standard
