title: json-server is linearizable under pauses
description: >
  Like json-server-unsynced, but the server is only paused.
  From npm: json-server@0.17.4.
system:
  command: [sh, -c, "test -s {data}/db.json || cp first.json {data}/db.json;
    exec json-server --quiet --host {address} --port {client} {data}/db.json"]
  files: {first.json: '{"kv": [{"id": 1, "value": null}, {"id": 2, "value": null}, {"id": 3, "value": null}]}'}
  timeout: 3s
  client:
    http:
      read: {get: "/kv/{key}", value_path: value}
      write: {put: "/kv/{key}", json: {value: "{value}"}}
driver: live
nodes: 1
workload: {name: register, keys: 3, writes_per_key: unlimited}    # PUT cannot create a record
nemesis: {fault: pause, targets: n1, at: 2s, duration: 500ms, every: 3s}
time_limit: 16s
rate: 30
concurrency: 4
