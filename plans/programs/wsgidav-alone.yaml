title: WsgiDAV is linearizable with a single client
description: >
  Like wsgidav-shared, but with a single client.
  From PyPI: wsgidav cheroot.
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
concurrency: 1
rate: 200
