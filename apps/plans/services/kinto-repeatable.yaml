title: Kinto loses no concurrent updates with repeatable read
description: >
  Like kinto-shared, but PostgreSQL aborts conflicting updates, and clients receive status 503.
system:
  services:
    db: postgres
    schema: &kinto
      command: [kinto, migrate]
      oneshot: true
      environment: {KINTO_INI: kinto.ini}
      files:
        kinto.ini: |
          [server:main]
          use = egg:waitress#main
          listen = 127.0.0.1:{client}
          [app:main]
          use = egg:kinto
          kinto.storage_backend = kinto.core.storage.postgresql
          kinto.storage_url = {db}
          kinto.storage_isolation_level = REPEATABLE READ
          kinto.permission_backend = kinto.core.permission.postgresql
          kinto.permission_url = {db}
          kinto.userid_hmac_secret = any
          multiauth.policies = basicauth
    api: {<<: *kinto, command: [kinto, start], oneshot: false, healthcheck: {get: /v1/},
          depends_on: schema}
    b: {put: /v1/buckets/b, headers: &me {Authorization: Basic YTpi}, oneshot: true,
        depends_on: api}
    c: {put: /v1/buckets/b/collections/c, headers: *me, oneshot: true, depends_on: b}
    d: {put: &d /v1/buckets/b/collections/c/records/d, headers: *me, oneshot: true, depends_on: c}
workload:
  operations:
    add: {patch: *d, headers: *me, json: {data: {"{unique}": bought}}, unknown_if: {status: 503}}
properties:
  - name: what was added is in the document
    eventually: {get: *d, headers: *me, value_path: keys(data),
                 expect: {contains_each: "{add.unique}"}, within: 5s}
driver: live
time_limit: 10s
