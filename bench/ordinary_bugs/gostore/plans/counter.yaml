system:
  command: [./gostore, -mode, plain, -id, "{node}", -data, "{data}",
    -listen, "{address}:{client}", -peer-listen, "{address}:{peer}", -peers, "{peers}"]
  ports: [client, peer]
  peer_format: "{node}={address}:{peer}"
  role: {command: [./gostore, -status, "{address}:{client}"], name: role, names: {leader: leader}, epoch: term}
  client:
    text:
      add: {send: "INCR {key} {value}", response: OK, fail_on: "FAIL {reason}"}
      read: {send: "COUNT {key}", response: "VALUE {value}", fail_on: "FAIL {reason}"}
workload: counter
driver: live
nemesis: standard
