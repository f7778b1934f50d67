title: PySyncObj's dictionaries are linearizable if each read follows a write
description: >
  Like pysyncobj-local-reads, but each read first commits a write through the log, so its result
  cannot be stale.
  From Debian: python3-pysyncobj.
system:
  command: [/usr/bin/python3, store.py, "{address}:{peer}", "{address}", "{client}", "{each_peer}"]
  files:
    store.py: |
      import sys
      from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
      from pysyncobj import SyncObj
      from pysyncobj.batteries import ReplDict

      me, address, port, *others = sys.argv[1:]
      values = ReplDict()
      node = SyncObj(me, others, consumers=[values])

      class Store(BaseHTTPRequestHandler):
          def do_PUT(self):
              values.set(self.path, self.rfile.read(int(self.headers["Content-Length"])), sync=True)
              self.answer(b"")

          def do_GET(self):
              values.set("last reader", me, sync=True)
              self.answer(values.get(self.path, b"null"))

          def answer(self, text):
              self.send_response(200)
              self.send_header("Content-Length", str(len(text)))
              self.end_headers()
              self.wfile.write(text)

      ThreadingHTTPServer((address, int(port)), Store).serve_forever()
  ports: [client, peer]
  peer_format: "{address}:{peer}"
  client:
    http:
      read: {get: "/{key}"}
      write: {put: "/{key}", text: "{value}"}
driver: live
workload: register
nemesis:
  - {fault: partition, targets: quorum-safe, interval: 3s}
time_limit: 12s
rate: 50
