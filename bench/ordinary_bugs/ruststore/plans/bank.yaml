title: ruststore, bank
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
      transfer: {post: /bank/b/transfer, json: {from: "{from}", to: "{to}", amount: "{amount}"}, fail_on: [409, 503]}
      read: {get: /bank/b, value_path: balances}
workload: bank
driver: live
nodes: 3
nemesis: standard
# In v2-followers-refuse, only the leader serves requests.
refusals: [status-503]
thresholds: {reads_per_node: 0}
