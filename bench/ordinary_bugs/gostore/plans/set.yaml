system:
  command: [./gostore, -mode, plain, -id, "{node}", -data, "{data}",
    -listen, "{address}:{client}", -peer-listen, "{address}:{peer}", -peers, "{peers}"]
  ports: [client, peer]
  peer_format: "{node}={address}:{peer}"
  role: {command: [./gostore, -status, "{address}:{client}"], name: role, names: {leader: leader}, epoch: term}
  client:
    text:
      add: {send: "SADD {key} {value}", response: OK, fail_on: "FAIL {reason}"}
      remove: {send: "SREM {key} {value}", response: OK, fail_on: "FAIL {reason}"}
      elements: {send: "SMEMBERS {key}", response: "VALUE {value}", fail_on: "FAIL {reason}"}
workload: set
driver: live
nemesis: standard
