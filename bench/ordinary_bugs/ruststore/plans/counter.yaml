title: ruststore, counter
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
      add: {post: /counter/c/add, json: {amount: "{value}"}, fail_on: [409, 503]}
      read: {get: /counter/c, value_path: value}
workload: counter
driver: live
nodes: 3
nemesis: standard
