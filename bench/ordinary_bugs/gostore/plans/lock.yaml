system:
  command: [./gostore, -mode, plain, -id, "{node}", -data, "{data}",
    -listen, "{address}:{client}", -peer-listen, "{address}:{peer}", -peers, "{peers}"]
  ports: [client, peer]
  peer_format: "{node}={address}:{peer}"
  role: {command: [./gostore, -status, "{address}:{client}"], name: role, names: {leader: leader}, epoch: term}
  client:
    text:
      acquire: {send: "LOCK {key} {holder}", response: "VALUE {value}", fail_on: "FAIL {reason}"}
      release: {send: "UNLOCK {key} {token}", response: OK, fail_on: "FAIL {reason}"}
workload: {name: lock, lease: 2s}
driver: live
nemesis: standard
