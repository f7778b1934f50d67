title: WsgiDAV exposes partially written files
description: >
  This WebDAV server truncates a file before it rewrites it, so a concurrent read finds the file
  empty. No faults are needed, only several clients that use one file. From PyPI: wsgidav cheroot.
system:
  command: [wsgidav, "--host={address}", "--port={client}", "--root={data}", --auth=anonymous, --no-config, -q]
  timeout: 3s
  client:
    http:
      read: {get: "/{key}", not_found_on: 404}
      write: {put: "/{key}", text: "{value}"}
driver: live
nodes: 1
nemesis: []
time_limit: 12s
workload: {name: register, keys: 2}
concurrency: 10
rate: 200
expect: {linearizable: invalid}
