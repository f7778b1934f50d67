title: PouchDB's server keeps what it has acknowledged when it is killed
description: >
  The same as pouchdb-unsynced, where only the program ends and the machine goes on.
system:
  command: [pouchdb-server, --host, "{address}", --port, "{client}", --dir, "{data}"]
  timeout: 3s
  after: {put: /r}
  client:
    http:
      read: {get: "/r/k{key}", value: value, missing: 404}
      write:
        - {get: "/r/k{key}", keep: {rev: _rev}, missing: [200, 404]}
        - {put: "/r/k{key}", json: {value: "{value}", _rev: "{rev}"}, refused: 409}
driver: live
nodes: 1
workload: {name: register, keys: 3}
nemesis:
  - {fault: kill, targets: n1, at: 3s, duration: 500ms, every: 4s}
time_limit: 14s
concurrency: 5
rate: 50
