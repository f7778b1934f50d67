title: ruststore, register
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
      read: {get: "/register/{key}", value_path: value, not_found_on: 200}
      write: {put: "/register/{key}", json: {value: "{value}"}, fail_on: 503}
      delete: {delete: "/register/{key}", fail_on: 503}
workload: register
driver: live
nodes: 3
nemesis: standard
