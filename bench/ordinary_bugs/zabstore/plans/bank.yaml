driver: live
nodes: 3
workload: bank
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
      transfer: {post: /transfers, json: {from: "{from}", to: "{to}", value: "{amount}"}}
      read: {get: /accounts, value_path: value}
