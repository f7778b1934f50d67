# Five published job queues and applications built on PostgreSQL or Redis, chosen before Weaklink
# supported such systems. Each must be testable with custom properties in a single page of YAML.
- {name: rq, from: PyPI, stands on: Redis, is: a job queue}
- {name: celery, from: PyPI, stands on: Redis, is: a job queue}
- {name: procrastinate, from: PyPI, stands on: PostgreSQL, is: a job queue}
- {name: graphile-worker, from: npm, stands on: PostgreSQL, is: a job queue}
- {name: kinto, from: PyPI, stands on: PostgreSQL, is: "a server of JSON documents, by HTTP"}
