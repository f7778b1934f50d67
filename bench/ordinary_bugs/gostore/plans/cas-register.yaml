system:
  command: [./gostore, -mode, plain, -id, "{node}", -data, "{data}",
    -listen, "{address}:{client}", -peer-listen, "{address}:{peer}", -peers, "{peers}"]
  ports: [client, peer]
  peer_format: "{node}={address}:{peer}"
  role: {command: [./gostore, -status, "{address}:{client}"], name: role, names: {leader: leader}, epoch: term}
  client:
    text:
      read: {send: "GET {key}", response: "VALUE {value}", not_found_on: NIL, fail_on: "FAIL {reason}"}
      write: {send: "SET {key} {value}", response: OK, fail_on: "FAIL {reason}"}
      cas: {send: "CAS {key} {old} {new}", response: OK, fail_on: "FAIL {reason}"}
      delete: {send: "DEL {key}", response: OK, fail_on: "FAIL {reason}"}
    mismatch_if: {equals: FAIL mismatch}
workload: {name: cas-register, cas_missing_keys: false}
driver: live
nemesis: standard
