title: persist-queue keeps each item until its task is done
description: >
  Its README says that queues "survive process crashes", and only `task_done` removes an item from
  disk. There is one consumer thread, because several are known to lose items. It makes no guarantee
  about power failures.
system:
  command: [python3, shop.py, "{client}", "{data}"]
  files:
    shop.py: |
      import json, os, sys, threading, time
      from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
      from persistqueue import Queue

      port, data = sys.argv[1:]
      queue = Queue(data + "/queue", tempdir=data)
      os.makedirs(data + "/charged", exist_ok=True)

      def worker():
          while True:
              id = queue.get()
              time.sleep(0.1)
              open(data + "/charged/" + str(id), "w").close()
              queue.task_done()

      class Shop(BaseHTTPRequestHandler):
          def do_POST(self):
              queue.put(int(self.path[1:]))
              self.send_response(204)
              self.end_headers()

          def do_GET(self):
              self.send_response(200)
              self.end_headers()
              self.wfile.write(json.dumps(os.listdir(data + "/charged")).encode())

      threading.Thread(target=worker, daemon=True).start()
      ThreadingHTTPServer(("", int(port)), Shop).serve_forever()
nodes: 1
workload:
  operations:
    order: {post: "/{id=unique}"}
properties:
  - name: each order is charged
    eventually: {get: /, expect: {contains_each: "{order.id}"}}
nemesis: {fault: kill, interval: 2s}
thresholds: {min_ok_ops_during_faults: 0}
driver: sim
time_limit: 10s
rate: 10
