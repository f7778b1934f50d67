system:
  command: [./raftkv, -id, "{node}", -data, "{data}", -members, "{members}"]
  ports: [client, peer]
  peer_format: "{node}={address}:{peer}={address}:{client}"
  role: {get: /status, name: state, names: {Leader: leader, Follower: follower}}
  client:
    http:
      read: {get: "/kv/{key}", value_path: values.0, not_found_on: 404, fail_on: 503}
      write: {put: "/kv/{key}", json: {value: "{value}"}, fail_on: 503}
workload: register
driver: live
nemesis: standard
