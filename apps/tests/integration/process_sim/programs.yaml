# Unmodified programs that test_program_determinism.py runs in the simulator.
#   install: the packages that the program needs from PyPI.
#   files:   the files to write before the run.
#   run:     maps hosts to commands, which start one second apart. The last must print OK.

http.server:
  run: {n1: python server.py, clients: python client.py}
  files:
    server.py: |
      import http.server
      class Handler(http.server.BaseHTTPRequestHandler):
          def do_GET(self):
              self.send_response(200)
              self.end_headers()
              self.wfile.write(b"hello")
      http.server.ThreadingHTTPServer(("", 8080), Handler).serve_forever()
    client.py: &client |
      import threading, urllib.request
      def get():
          for _ in range(5):
              found.append(urllib.request.urlopen("http://n1:8080/", timeout=5).read())
      found = []
      threads = [threading.Thread(target=get) for _ in range(3)]
      for thread in threads: thread.start()
      for thread in threads: thread.join()
      print("OK", len(found), found[0])

asyncio:
  run: {n1: python server.py, clients: python client.py}
  files:
    server.py: |
      import asyncio
      async def serve(reader, writer):
          while line := await reader.readline():
              await asyncio.sleep(0.01)
              writer.write(line.upper())
      async def main():
          async with await asyncio.start_server(serve, port=8080) as server:
              await server.serve_forever()
      asyncio.run(main())
    client.py: |
      import asyncio, random
      async def one(i):
          reader, writer = await asyncio.open_connection("n1", 8080)
          await asyncio.sleep(random.random())
          writer.write(b"line %d\n" % i)
          return await asyncio.wait_for(reader.readline(), 1)
      async def main():
          return await asyncio.gather(*map(one, range(10)))
      print("OK", asyncio.run(main()))

multiprocessing:
  run: {n1: python work.py}
  files:
    work.py: |
      import multiprocessing, os, time
      def square(x):
          time.sleep(0.1)
          return x * x
      def send(pipe, queue, lock, i):
          with lock:
              queue.put((i, os.getpid(), os.getppid()))
          pipe.send(time.monotonic())
      if __name__ == "__main__":
          for how in ("fork", "spawn"):
              context = multiprocessing.get_context(how)
              here, there = context.Pipe()
              queue, lock = context.Queue(), context.Lock()
              children = [
                  context.Process(target=send, args=(there, queue, lock, i)) for i in range(3)
              ]
              for child in children: child.start()
              print(sorted(queue.get() for _ in children), [here.recv() for _ in children])
              for child in children: child.join()
              print([child.exitcode for child in children])
          with multiprocessing.Pool(2) as pool:
              assert pool.map(square, range(6)) == [0, 1, 4, 9, 16, 25]
          from concurrent.futures import ProcessPoolExecutor
          with ProcessPoolExecutor(2) as pool:
              print("OK", list(pool.map(square, range(6))))

subprocess:
  run: {n1: python work.py}
  files:
    work.py: |
      import asyncio, os, signal, subprocess, sys, threading, time
      print(subprocess.run(["echo", "real"], capture_output=True).stdout)
      child = "import time; time.sleep(5); print(time.monotonic())"
      print(subprocess.run([sys.executable, "-c", child], capture_output=True).stdout)
      try:
          subprocess.run([sys.executable, "-c", child], timeout=1)
      except subprocess.TimeoutExpired as error:
          print(error)
      stopped = subprocess.Popen([sys.executable, "-c", child])
      time.sleep(1)
      stopped.terminate()
      assert stopped.wait() == -signal.SIGTERM
      async def talk():
          cat = await asyncio.create_subprocess_exec("cat", stdin=-1, stdout=-1)
          return (await cat.communicate(b"said"))[0]
      cat, go = subprocess.Popen(["cat"], stdin=subprocess.PIPE), threading.Event()
      threading.Thread(target=lambda: go.wait() and cat.stdin.close()).start()
      go.set()
      assert os.waitid(os.P_PID, cat.pid, os.WEXITED | os.WNOWAIT).si_status == cat.wait() == 0
      print("OK", asyncio.run(talk()), time.monotonic())

children:
  run: {n1: python work.py}
  files:
    work.py: |
      import multiprocessing, os, socket, subprocess, sys
      def python(program, **how):
          return subprocess.Popen([sys.executable, "-c", program], **how)
      if __name__ == "__main__":
          twice = "import sys; data = sys.stdin.read(); print(data * 2)"
          child = python(twice, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
          print(len(child.communicate(b"x" * 1_000_000)[0]))
          listener = socket.create_server(("", 9000))
          number = listener.fileno()
          accept = f"import socket; socket.socket(fileno={number}).accept()[0].send(b'inherited')"
          child = python(accept, pass_fds=[number])
          listener.close()
          print(socket.create_connection(("127.0.0.1", 9000)).recv(10), child.wait())
          for command in ([sys.executable, "-c", "import time; time.sleep(5)"], ["false"]):
              child = os.fork()
              if not child:
                  os.execvp(command[0], command)
              print(os.waitid(os.P_PID, child, os.WEXITED).si_status)
          context = multiprocessing.get_context("forkserver")
          queue = context.Queue()
          context.Process(target=queue.put, args=("served",)).start()
          print("OK", queue.get())

signals:
  run: {n1: python work.py}
  files:
    work.py: |
      import asyncio, os, signal, threading, time
      came = []
      signal.signal(signal.SIGUSR1, lambda number, frame: came.append(time.monotonic()))
      threading.Timer(1, os.kill, (os.getpid(), signal.SIGUSR1)).start()
      time.sleep(2)
      signal.setitimer(signal.ITIMER_REAL, 0.5)
      signal.signal(signal.SIGALRM, lambda number, frame: came.append("alarm"))
      signal.pause()
      async def main():
          stop = asyncio.Event()
          asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
          asyncio.get_running_loop().call_later(1, os.kill, os.getpid(), signal.SIGTERM)
          await stop.wait()
      asyncio.run(main())
      print("OK", came, time.monotonic())

UDP:
  run: {n1: python server.py, clients: python client.py}
  files:
    server.py: |
      import socketserver
      class Handler(socketserver.BaseRequestHandler):
          def handle(self):
              data, socket = self.request
              socket.sendto(data.upper(), self.client_address)
      socketserver.ThreadingUDPServer(("", 8080), Handler).serve_forever()
    client.py: |
      import asyncio
      class Client(asyncio.DatagramProtocol):
          def datagram_received(self, data, source):
              answers.append((data, source))
      async def main():
          loop = asyncio.get_running_loop()
          transport, _ = await loop.create_datagram_endpoint(Client, remote_addr=("n1", 8080))
          for i in range(5):
              transport.sendto(b"packet %d" % i)
          await asyncio.sleep(1)
      answers = []
      asyncio.run(main())
      assert len(answers) == 5
      print("OK", answers)

TLS:
  run: {n1: python server.py, clients: python client.py}
  files:
    server.py: |
      import http.server, ssl
      context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
      context.load_cert_chain("certificate.pem")
      class Handler(http.server.BaseHTTPRequestHandler):
          def do_GET(self):
              self.send_response(200)
              self.end_headers()
              self.wfile.write(b"secret" * 50_000)
      server = http.server.ThreadingHTTPServer(("", 8443), Handler)
      server.socket = context.wrap_socket(server.socket, server_side=True)
      server.serve_forever()
    client.py: |
      import asyncio, ssl, urllib.request
      context = ssl.create_default_context(cafile="certificate.pem")
      for _ in range(3):
          page = urllib.request.urlopen("https://n1:8443/", context=context).read()
          assert len(page) == 300_000
      async def main():
          reader, writer = await asyncio.open_connection("n1", 8443, ssl=context)
          writer.write(b"GET / HTTP/1.0\r\n\r\n")
          return await reader.read()
      print("OK", asyncio.run(main())[-6:])

sqlite3:
  run: {n1: python work.py}
  files:
    work.py: |
      import sqlite3, threading
      def add(i):
          with sqlite3.connect("data.db", timeout=60) as db:
              db.execute("insert into t values (?, random())", (i,))
      sqlite3.connect("data.db").execute("create table t (a, b)")
      threads = [threading.Thread(target=add, args=(i,)) for i in range(8)]
      for thread in threads: thread.start()
      for thread in threads: thread.join()
      print("OK", sqlite3.connect("data.db").execute("select count(*) from t").fetchone())

aiohttp:
  install: aiohttp
  run: {n1: python server.py, clients: python client.py}
  files:
    server.py: |
      import asyncio
      from aiohttp import web
      async def get(request):
          await asyncio.sleep(0.01)
          return web.json_response({"path": request.path})
      app = web.Application()
      app.add_routes([web.get("/{name}", get)])
      web.run_app(app, port=8080)
    client.py: |
      import aiohttp, asyncio
      async def get(session, i):
          async with session.get(f"http://n1:8080/{i}") as answer:
              return await answer.json()
      async def main():
          async with aiohttp.ClientSession() as session:
              return await asyncio.gather(*(get(session, i) for i in range(20)))
      print("OK", asyncio.run(main())[-1])

FastAPI and uvicorn:
  install: fastapi uvicorn
  run: {n1: uvicorn --host 0.0.0.0 --port 8080 server:app, clients: python client.py}
  files:
    server.py: |
      import time
      from fastapi import FastAPI
      app = FastAPI()
      @app.get("/")
      def get():
          time.sleep(0.01)
          return "in a thread"
    client.py: *client

uvicorn with workers:
  install: uvicorn starlette
  run: {n1: uvicorn --host 0.0.0.0 --port 8080 --workers 2 server:app, clients: python client.py}
  files:
    server.py: |
      import os
      from starlette.applications import Starlette
      from starlette.responses import PlainTextResponse
      from starlette.routing import Route
      async def get(request):
          return PlainTextResponse(f"from process {os.getpid()}")
      app = Starlette(routes=[Route("/", get)])
    client.py: *client

Flask:
  install: flask
  run: {n1: python server.py, clients: python client.py}
  files:
    server.py: &flask |
      import threading, time
      from flask import Flask
      app = Flask(__name__)
      @app.route("/")
      def get():
          time.sleep(0.01)
          return threading.current_thread().name
      if __name__ == "__main__":
          app.run("0.0.0.0", 8080)
    client.py: *client

waitress:
  install: waitress flask
  run: {n1: waitress-serve --port=8080 server:app, clients: python client.py}
  files: {server.py: *flask, client.py: *client}

gunicorn:
  install: gunicorn flask
  run: {n1: gunicorn -b 0.0.0.0:8080 -w 3 server:app, clients: python client.py}
  files: {server.py: *flask, client.py: *client}

gunicorn with threads:
  install: gunicorn flask
  run: {n1: gunicorn -b 0.0.0.0:8080 -w 2 --threads 4 server:app, clients: python client.py}
  files: {server.py: *flask, client.py: *client}

cheroot:
  install: cheroot flask
  run: {n1: python -m cheroot --bind 0.0.0.0:8080 server:app, clients: python client.py}
  files: {server.py: *flask, client.py: *client}

Django:
  install: django
  run: {n1: python server.py runserver --noreload 0.0.0.0:8080, clients: python client.py}
  files:
    server.py: |
      import sys
      from django.conf import settings
      from django.core.management import execute_from_command_line
      from django.http import HttpResponse
      from django.urls import path
      settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="x", DEBUG=True)
      urlpatterns = [path("", lambda request: HttpResponse("hello"))]
      execute_from_command_line(sys.argv)
    client.py: *client

tornado:
  install: tornado
  run: {n1: python server.py, clients: python client.py}
  files:
    server.py: |
      import asyncio, datetime
      from tornado.web import Application, RequestHandler
      class Handler(RequestHandler):
          async def get(self):
              await asyncio.sleep(0.01)
              self.write(str(datetime.datetime.now()))
      async def main():
          Application([("/", Handler)]).listen(8080)
          await asyncio.Event().wait()
      asyncio.run(main())
    client.py: *client

hypercorn:
  install: hypercorn quart
  run: {n1: hypercorn -b 0.0.0.0:8080 server:app, clients: python client.py}
  files:
    server.py: |
      from quart import Quart
      app = Quart(__name__)
      @app.route("/")
      async def get():
          return "hello"
    client.py: *client

sanic:
  install: sanic
  run: {n1: sanic server.app --host 0.0.0.0 --port 8080 --workers 2, clients: python client.py}
  files:
    server.py: |
      from sanic import Sanic, text
      app = Sanic("x")
      @app.get("/")
      async def get(request):
          return text("hello")
    client.py: *client

httpx, requests and urllib3:
  install: httpx requests urllib3 flask
  run: {n1: python server.py, clients: python client.py}
  files:
    server.py: *flask
    client.py: |
      import asyncio, httpx, requests, urllib3
      url = "http://n1:8080/"
      with requests.Session() as session:
          found = [session.get(url, timeout=2).text for _ in range(5)]
      with httpx.Client() as client:
          found += [client.get(url).text for _ in range(5)]
      async def main():
          async with httpx.AsyncClient() as client:
              return await asyncio.gather(*(client.get(url) for _ in range(5)))
      found += [answer.text for answer in asyncio.run(main())]
      found.append(urllib3.PoolManager().request("GET", url).data)
      try:
          requests.get("http://n1:1/")
      except requests.ConnectionError as error:
          found.append(type(error.args[0].reason).__name__)
      print("OK", len(found), found[-1])

websockets:
  install: websockets
  run: {n1: python server.py, clients: python client.py}
  files:
    server.py: |
      import asyncio, websockets
      async def serve(connection):
          async for message in connection:
              await connection.send(message[::-1])
      async def main():
          async with websockets.serve(serve, "0.0.0.0", 8080, ping_interval=0.5):
              await asyncio.Event().wait()
      asyncio.run(main())
    client.py: |
      import asyncio, websockets, websockets.sync.client
      async def main():
          async with websockets.connect("ws://n1:8080") as connection:
              for i in range(20):
                  await connection.send(f"message {i}")
                  answer = await connection.recv()
                  await asyncio.sleep(0.1)
          return answer
      answer = asyncio.run(main())
      with websockets.sync.client.connect("ws://n1:8080") as connection:
          connection.send("abc")
          print("OK", answer, connection.recv())

trio and anyio:
  install: trio anyio
  run: {n1: python server.py, clients: python client.py}
  files:
    server.py: |
      import trio
      async def serve(stream):
          async for data in stream:
              await stream.send_all(data.upper())
      trio.run(trio.serve_tcp, serve, 8080)
    client.py: |
      import anyio, time
      async def one(found, i):
          async with await anyio.connect_tcp("n1", 8080) as stream:
              await stream.send(b"x%d" % i)
              found.append(await stream.receive())
      async def main():
          found = []
          async with anyio.create_task_group() as group:
              for i in range(5):
                  group.start_soon(one, found, i)
          with anyio.move_on_after(1) as scope:
              await anyio.sleep(100)
          found.append(await anyio.to_thread.run_sync(lambda: time.sleep(0.5) or "slept"))
          return found, scope.cancelled_caught
      print("OK", anyio.run(main, backend="asyncio"), anyio.run(main, backend="trio"))

redis:
  install: redis fakeredis[lua]
  run: {n1: python server.py, clients: python client.py}
  files:
    server.py: &redis |
      from fakeredis import TcpFakeServer
      TcpFakeServer(("0.0.0.0", 6379)).serve_forever()
    client.py: |
      import asyncio, redis, redis.asyncio, threading, time
      client = redis.Redis("n1")
      for i in range(20):
          client.incr("n")
      heard = []
      def listen():
          channel = client.pubsub()
          channel.subscribe("news")
          for message in channel.listen():
              heard.append(message["type"])
              if message["type"] == "message":
                  return
      thread = threading.Thread(target=listen)
      thread.start()
      time.sleep(0.2)
      client.publish("news", "x")
      thread.join()
      async def main():
          async with redis.asyncio.Redis(host="n1") as client:
              await client.incr("n")
              return await client.get("n")
      print("OK", asyncio.run(main()), heard)

rq:
  install: rq redis fakeredis[lua]
  run: {n1: python server.py, n2: "rq worker --url redis://n1", clients: python client.py}
  files:
    server.py: *redis
    jobs.py: |
      import time
      def double(x):
          time.sleep(0.1)
          return x * 2
    client.py: |
      import jobs, redis, rq, time
      queue = rq.Queue(connection=redis.Redis("n1"))
      found = [queue.enqueue(jobs.double, i) for i in range(5)]
      while not all(job.get_status(refresh=True) == "finished" for job in found):
          time.sleep(0.2)
      print("OK", [job.return_value() for job in found])

celery:
  install: celery redis fakeredis[lua]
  run: {n1: python server.py, n2: celery -A jobs worker -c 2, clients: python client.py}
  files:
    server.py: *redis
    jobs.py: &celery |
      import time
      from celery import Celery
      app = Celery("jobs", broker="redis://n1/0", backend="redis://n1/0")
      @app.task
      def double(x):
          time.sleep(0.1)
          return x * 2
    client.py: &jobs |
      import jobs
      print("OK", [job.get(timeout=60) for job in [jobs.double.delay(i) for i in range(5)]])

celery with threads:
  install: celery redis fakeredis[lua]
  run: {n1: python server.py, n2: celery -A jobs worker -P threads -c 2, clients: python client.py}
  files: {server.py: *redis, jobs.py: *celery, client.py: *jobs}

dramatiq:
  install: dramatiq redis fakeredis[lua]
  run: {n1: python server.py, n2: dramatiq jobs -p 2 -t 2, clients: python client.py}
  files:
    server.py: *redis
    jobs.py: |
      import dramatiq, time
      from dramatiq.brokers.redis import RedisBroker
      from dramatiq.results import Results
      from dramatiq.results.backends import RedisBackend
      broker = RedisBroker(host="n1")
      broker.add_middleware(Results(backend=RedisBackend(host="n1")))
      dramatiq.set_broker(broker)
      @dramatiq.actor(store_results=True)
      def double(x):
          time.sleep(0.1)
          return x * 2
    client.py: |
      import jobs
      found = [jobs.double.send(i) for i in range(5)]
      print("OK", [job.get_result(block=True, timeout=60_000) for job in found])

huey:
  install: huey
  run: {n1: huey_consumer jobs.huey -w 2, clients: python client.py}
  files:
    jobs.py: |
      import time
      from huey import SqliteHuey
      huey = SqliteHuey(filename="huey.db")
      @huey.task()
      def double(x):
          time.sleep(0.1)
          return x * 2
    client.py: |
      import jobs
      print("OK", [job(blocking=True, timeout=60) for job in [jobs.double(i) for i in range(5)]])

kazoo:
  install: kazoo
  run: {n1: python server.py, clients: python client.py}
  files:
    server.py: |
      # A minimal ZooKeeper server that supports four request types.
      import socketserver, struct
      data = {"/": b""}
      def text(some):
          return struct.pack(">i", len(some)) + some
      def stat(path):
          return struct.pack(">qqqqiiiqiiq", 1, 1, 0, 0, 0, 0, 0, 0, len(data[path]), 0, 1)
      class Handler(socketserver.StreamRequestHandler):
          def frame(self):
              size = self.rfile.read(4)
              return self.rfile.read(struct.unpack(">i", size)[0]) if size else None
          def handle(self):
              self.frame()
              self.wfile.write(text(struct.pack(">iiq", 0, 4000, 77) + text(bytes(16)) + b"\0"))
              while frame := self.frame():
                  number, kind = struct.unpack(">ii", frame[:8])
                  error, answer = 0, b""
                  if kind in (1, 3, 4):  # create, exists, get
                      size = struct.unpack(">i", frame[8:12])[0]
                      path = frame[12 : 12 + size].decode()
                      if kind == 1:
                          size = struct.unpack(">i", frame[12 + size : 16 + size])[0]
                          data[path] = frame[16 + len(path) : 16 + len(path) + size]
                          answer = text(path.encode())
                      elif path not in data:
                          error = -101
                      else:
                          answer = (text(data[path]) if kind == 4 else b"") + stat(path)
                  self.wfile.write(text(struct.pack(">iqi", number, 1, error) + answer))
                  if kind == -11:
                      return
      socketserver.ThreadingTCPServer(("", 2181), Handler).serve_forever()
    client.py: |
      import time
      from kazoo.client import KazooClient
      client = KazooClient("n1:2181", timeout=4)
      client.start()
      client.ensure_path("/a")
      client.create("/a/b", b"value")
      time.sleep(5)
      print("OK", client.get("/a/b")[0], client.exists("/c"))
      client.stop()

nats-py:
  install: nats-py
  run: {n1: python server.py, clients: python client.py}
  files:
    server.py: |
      # A minimal NATS server that forwards messages.
      import asyncio
      subscribed = []
      async def serve(reader, writer):
          writer.write(b'INFO {"server_id":"x","version":"2.0","max_payload":1000}\r\n')
          while line := await reader.readline():
              kind, *words = line.split()
              if kind == b"PING":
                  writer.write(b"PONG\r\n")
              elif kind == b"SUB":
                  subscribed.append((words[0], words[-1], writer))
              elif kind == b"PUB":
                  data = await reader.readexactly(int(words[-1]) + 2)
                  for subject, number, to in subscribed:
                      if subject == words[0]:
                          to.write(b"MSG %s %s %s\r\n%s" % (subject, number, words[-1], data))
      async def main():
          async with await asyncio.start_server(serve, port=4222) as server:
              await server.serve_forever()
      asyncio.run(main())
    client.py: |
      import asyncio, nats
      async def main():
          client, heard = await nats.connect("nats://n1:4222"), []
          async def hear(message):
              heard.append(message.data)
          await client.subscribe("news", cb=hear)
          for i in range(10):
              await client.publish("news", b"%d" % i)
          await asyncio.sleep(0.5)
          await client.close()
          print("OK", heard)
      asyncio.run(main())

rpyc:
  install: rpyc
  run: {n1: python server.py, clients: python client.py}
  files:
    server.py: |
      import rpyc
      from rpyc.utils.server import ThreadedServer
      class Service(rpyc.Service):
          def exposed_upper(self, text):
              return text.upper()
      ThreadedServer(Service, port=8080).start()
    client.py: |
      import rpyc
      connection = rpyc.connect("n1", 8080)
      print("OK", [connection.root.upper(f"a{i}") for i in range(5)])

grpclib:
  install: grpclib protobuf
  run: {n1: python server.py, clients: python client.py}
  files:
    service.py: |
      from google.protobuf.wrappers_pb2 import StringValue
      from grpclib.client import UnaryUnaryMethod
      from grpclib.const import Cardinality, Handler
      class Service:
          async def upper(self, stream):
              message = await stream.recv_message()
              await stream.send_message(StringValue(value=message.value.upper()))
          def __mapping__(self):
              cardinality = Cardinality.UNARY_UNARY
              return {"/S/Upper": Handler(self.upper, cardinality, StringValue, StringValue)}
    server.py: |
      import asyncio, service
      from grpclib.server import Server
      async def main():
          server = Server([service.Service()])
          await server.start("0.0.0.0", 8080)
          await server.wait_closed()
      asyncio.run(main())
    client.py: |
      import asyncio, service
      from grpclib.client import Channel
      async def main():
          async with Channel("n1", 8080) as channel:
              upper = service.UnaryUnaryMethod(
                  channel, "/S/Upper", service.StringValue, service.StringValue
              )
              return (await upper(service.StringValue(value="a"))).value
      print("OK", asyncio.run(main()))

PySyncObj:
  install: pysyncobj
  run: {n1: python node.py n1, n2: python node.py n2, n3: python node.py n3}
  files:
    node.py: |
      import sys, time
      from pysyncobj import SyncObj
      from pysyncobj.batteries import ReplCounter
      me, counter = sys.argv[1] + ":4321", ReplCounter()
      others = [f"n{i}:4321" for i in (1, 2, 3) if f"n{i}:4321" != me]
      node = SyncObj(me, others, consumers=[counter])
      node.waitReady()
      for _ in range(10):
          counter.inc(sync=True, timeout=5)
          time.sleep(0.1)
      print("OK", counter.get() >= 10, flush=True)
      time.sleep(5)

aiosqlite:
  install: aiosqlite
  run: {n1: python work.py}
  files:
    work.py: |
      import aiosqlite, asyncio
      async def main():
          async with aiosqlite.connect("data.db") as db:
              await db.execute("create table t (a)")
              for i in range(10):
                  await db.execute("insert into t values (?)", (i,))
                  await db.commit()
              async with db.execute("select count(*) from t") as rows:
                  return await rows.fetchone()
      print("OK", asyncio.run(main()))

APScheduler:
  install: apscheduler
  run: {n1: python work.py}
  files:
    work.py: |
      import time
      from apscheduler.schedulers.background import BackgroundScheduler
      ran = []
      scheduler = BackgroundScheduler(timezone="UTC")
      scheduler.add_job(lambda: ran.append(time.monotonic()), "interval", seconds=10)
      scheduler.start()
      time.sleep(101)
      print("OK", len(ran), ran[-1])

Twisted:
  install: twisted
  run: {n1: python server.py, clients: python client.py}
  files:
    server.py: |
      from twisted.internet import reactor, task
      from twisted.web import resource, server
      class Page(resource.Resource):
          isLeaf = True
          def render_GET(self, request):
              task.deferLater(reactor, 0.01, self.answer, request)
              return server.NOT_DONE_YET
          def answer(self, request):
              request.write(b"hello")
              request.finish()
      reactor.listenTCP(8080, server.Site(Page()))
      reactor.run()
    client.py: *client

Socket.IO:
  install: flask-socketio simple-websocket requests websocket-client
  run: {n1: python server.py, clients: python client.py}
  files:
    server.py: |
      from flask import Flask
      from flask_socketio import SocketIO, emit
      app = Flask(__name__)
      sockets = SocketIO(app, async_mode="threading")
      @sockets.on("ask")
      def answer(text):
          emit("answer", text * 2)
      sockets.run(app, "0.0.0.0", 8080, allow_unsafe_werkzeug=True)
    client.py: |
      import socketio
      with socketio.SimpleClient() as client:
          client.connect("http://n1:8080")
          client.emit("ask", "ab")
          print("OK", client.receive(timeout=5), client.transport)

Kademlia:
  install: kademlia
  run:
    n1: python node.py
    n2: python node.py n1
    n3: python node.py n1
    clients: python node.py n2 get
  files:
    node.py: |
      import asyncio, sys
      from kademlia.network import Server
      async def main():
          node = Server()
          await node.listen(8468)
          if sys.argv[1:]:
              await node.bootstrap([(sys.argv[1], 8468)])
              await node.set(sys.argv[1], "value")
          if sys.argv[2:]:
              print("OK", await node.get("n1"), await node.get("n2"))
              return
          await asyncio.sleep(1000)
      asyncio.run(main())

psycopg2 and psycopg:
  install: psycopg2-binary psycopg[binary]
  run: {n1: python server.py, clients: python client.py}
  files:
    server.py: |
      # A minimal PostgreSQL server that answers each query with the time, after one second.
      import socketserver, struct, time
      def message(kind, body=b""):
          return kind + struct.pack("!i", len(body) + 4) + body
      READY = message(b"Z", b"I")
      ABOUT = {b"server_version": b"15.4", b"client_encoding": b"UTF8", b"DateStyle": b"ISO, MDY"}
      class Handler(socketserver.StreamRequestHandler):
          def receive(self):
              return self.rfile.read(struct.unpack("!i", self.rfile.read(4))[0] - 4)
          def handle(self):
              while self.receive()[:4] != b"\0\3\0\0":
                  self.wfile.write(b"N")  # no TLS
              about = [message(b"S", name + b"\0" + value + b"\0") for name, value in ABOUT.items()]
              self.wfile.write(message(b"R", bytes(4)) + b"".join(about) + READY)
              while self.rfile.read(1) == b"Q":
                  answer = b""
                  if self.receive().startswith(b"select"):
                      time.sleep(1)
                      now = b"%d" % time.time()
                      column = struct.pack("!h2sihihih", 1, b"t", 0, 0, 25, -1, -1, 0)
                      row = struct.pack("!hi", 1, len(now)) + now
                      answer = message(b"T", column) + message(b"D", row)
                  self.wfile.write(answer + message(b"C", b"DONE\0") + READY)
      class Server(socketserver.ThreadingTCPServer):
          daemon_threads = True
      Server(("", 5432), Handler).serve_forever()
    client.py: |
      import psycopg, psycopg2, threading, time
      begun = time.time()
      shared = psycopg2.connect("host=n1 user=me dbname=mine")
      shared.autocommit = True
      def ask():
          cursor = shared.cursor()
          cursor.execute("select now()")
          found.append(cursor.fetchone())
      found = []
      threads = [threading.Thread(target=ask) for _ in range(3)]  # They share a lock in C code.
      for thread in threads: thread.start()
      with psycopg.connect("host=n1 user=me dbname=mine", autocommit=True) as other:
          found.append(other.pgconn.exec_(b"select now()").get_value(0, 0))
      for thread in threads: thread.join()
      print("OK", found, round(time.time() - begun))
