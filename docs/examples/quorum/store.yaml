system:
  command: [python3, store.py, --port, "{client}", --peers, "{peers}", --data, "{data}"]
  peer_format: "{address}:{client}"
  client:
    http:
      read: {get: "/kv/{key}", value_path: value, not_found_on: 404}
      write: {put: "/kv/{key}", json: {value: "{value}"}}
driver: live
workload: register
nemesis: standard
