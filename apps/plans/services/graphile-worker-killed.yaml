title: graphile-worker leaves the jobs of a killed worker locked for four hours
description: >
  This JavaScript job queue uses PostgreSQL. Jobs stay locked by the dead worker, as documented.
  From npm: `npm install -g graphile-worker`.
system:
  services:
    db: {postgres: {setup: "create table done (id text)"}}
    schema: {command: [graphile-worker, -c, "{db}", --schema-only], oneshot: true}
    worker:
      command: [graphile-worker, -c, "{db}", --jobs, "10"]
      files:
        tasks/note.js: |
          module.exports = async (job, {{query}}) => {
            await new Promise(done => setTimeout(done, 500))
            await query("insert into done values ($1)", [job.id])
          }
      replicas: 2
      restart: always
      depends_on: schema
workload:
  operations:
    job: {sql: "select graphile_worker.add_job('note', '{\"id\": \"{unique}\"}')"}
properties:
  - name: each job that was accepted is done
    eventually: {sql: select id from done, expect: {contains_each: "{job.unique}"}}
  - name: no job is done twice
    always: {sql: select id from done group by id having count(*) > 1, expect: empty}
expect: {each job that was accepted is done: invalid}
nemesis: {fault: kill, targets: worker.one, interval: 2s}
driver: live
