title: ruststore, queue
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
      enqueue: {post: /queue/q/enqueue, json: {value: "{value}"}, fail_on: 503}
      dequeue: {post: /queue/q/dequeue, value_path: value, not_found_on: 200, fail_on: 503}
workload: queue
driver: live
nodes: 3
nemesis: standard
