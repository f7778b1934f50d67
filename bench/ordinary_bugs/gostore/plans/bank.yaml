system:
  command: [./gostore, -mode, plain, -id, "{node}", -data, "{data}",
    -listen, "{address}:{client}", -peer-listen, "{address}:{peer}", -peers, "{peers}"]
  ports: [client, peer]
  peer_format: "{node}={address}:{peer}"
  role: {command: [./gostore, -status, "{address}:{client}"], name: role, names: {leader: leader}, epoch: term}
  client:
    text:
      transfer: {send: "TRANSFER {from} {to} {amount}", response: OK, fail_on: "FAIL {reason}"}
      read: {send: "BALANCES", response: "VALUE {value}", fail_on: "FAIL {reason}"}
workload: bank
driver: live
nemesis: standard
