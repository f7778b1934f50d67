system:
  command: [./raftkv, -id, "{node}", -data, "{data}", -members, "{members}"]
  ports: [client, peer]
  peer_format: "{node}={address}:{peer}={address}:{client}"
  role: {get: /status, name: state, names: {Leader: leader, Follower: follower}}
  client:
    http:
      add: {post: "/kv/{key}", json: {value: "{value}"}, fail_on: 503}
      elements: {get: "/kv/{key}", value_path: values, not_found_on: 404, fail_on: 503}
workload: set
driver: live
nemesis: standard
