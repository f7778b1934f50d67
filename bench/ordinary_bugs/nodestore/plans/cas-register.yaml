system:
  command: [node, server.js, --id, "{node}", --listen, "{address}:{client}", --peer-listen, "{address}:{peer}",
    --peers, "{peers}", --data, "{data}", --mode, plain]
  ports: [client, peer]
  peer_format: "{node}={address}:{peer}"
  role: {get: /status, name: role, names: {primary: leader, backup: follower}}
  timeout: 2s
  client:
    redis:
      read: [GET, "k{key}"]
      write: [SET, "k{key}", "{value}"]
      delete: [DEL, "k{key}"]
      cas: [CAS, "k{key}", "{old}", "{new}"]
workload: {name: cas-register, cas_missing_keys: false}
driver: live
nemesis: standard
