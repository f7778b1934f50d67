title: PouchDB Server loses no acknowledged writes when it is killed
description: >
  Like pouchdb-unsynced, but only the process is killed, so unsynced data survives.
  From npm: pouchdb-server.
system:
  command: [pouchdb-server, --host, "{address}", --port, "{client}", --dir, "{data}"]
  timeout: 3s
  post_start: {put: /r}
  client:
    http:
      read: {get: "/r/k{key}", value_path: value, not_found_on: 404}
      write:
        - {get: "/r/k{key}", capture: {rev: _rev}, not_found_on: [200, 404]}
        - {put: "/r/k{key}", json: {value: "{value}", _rev: "{rev}"}, fail_on: 409}
driver: live
nodes: 1
workload: {name: register, keys: 3}
nemesis:
  - {fault: kill, targets: n1, at: 3s, duration: 500ms, every: 4s}
time_limit: 14s
concurrency: 5
rate: 50
