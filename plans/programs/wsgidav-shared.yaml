title: WsgiDAV shows files that are half written
description: >
  A WebDAV server. It empties a file before it writes it again, so that whoever reads meanwhile finds
  nothing in it; nothing goes wrong here but that several clients use one file. From PyPI: wsgidav cheroot.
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
