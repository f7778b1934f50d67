# Five published job queues and applications that stand on PostgreSQL or Redis, named before Weaklink could describe
# such a system. Each is to be tested with promises of its own, by one page of YAML and nothing else.
- {name: rq, from: PyPI, stands on: Redis, is: a job queue}
- {name: celery, from: PyPI, stands on: Redis, is: a job queue}
- {name: procrastinate, from: PyPI, stands on: PostgreSQL, is: a job queue}
- {name: graphile-worker, from: npm, stands on: PostgreSQL, is: a job queue}
- {name: kinto, from: PyPI, stands on: PostgreSQL, is: "a server of JSON documents, by HTTP"}
