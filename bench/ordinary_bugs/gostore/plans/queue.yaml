system:
  command: [./gostore, -mode, plain, -id, "{node}", -data, "{data}",
    -listen, "{address}:{client}", -peer-listen, "{address}:{peer}", -peers, "{peers}"]
  ports: [client, peer]
  peer_format: "{node}={address}:{peer}"
  role: {command: [./gostore, -status, "{address}:{client}"], name: role, names: {leader: leader}, epoch: term}
  client:
    text:
      enqueue: {send: "PUSH {key} {value}", response: OK, fail_on: "FAIL {reason}"}
      dequeue: {send: "POP {key}", response: "VALUE {value}", not_found_on: NIL, fail_on: "FAIL {reason}"}
workload: {name: queue, duplicates: false}
driver: live
nemesis: standard
