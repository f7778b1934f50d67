# Fixed bugs in third-party libraries, for fixed_upstream.py. Each section becomes a table in
# apps/docs/findings/fixed-upstream.md.
#
#   what, source    a description of the bug, and a link to its report
#   python          the version of Python. Without it, the library is installed with npm
#   buggy, fixed    the requirements for the buggy and the fixed version; list the library first
#   live            whether the plan cannot be simulated
#   case            the options that narrow the thorough sweep to the bug's fault. With --list, it
#                   only records, which is enough for a bug that needs no fault
#   shows           a regular expression for the failure signature. Add it only after inspecting
#                   a failed run and confirming that it shows this bug
#   prepare         a shell command to run in the virtual environment's directory, after pip

known beforehand:
  - library: procrastinate
    what: two jobs with the same lock run concurrently
    source: https://github.com/procrastinate-org/procrastinate/issues/103
    python: "3.9"
    buggy: [procrastinate==0.2.1, psycopg2-binary==2.9.9, setuptools<70]
    fixed: [procrastinate==0.3.0, psycopg2-binary==2.9.9, setuptools<70]
    plan: apps/plans/libraries/fixed/procrastinate.yaml
    shows: never run at once
  - library: procrastinate
    what: jobs with the same lock run out of order
    source: https://github.com/procrastinate-org/procrastinate/issues/212
    python: "3.9"
    buggy: [procrastinate==0.10.0, psycopg2-binary==2.9.9, setuptools<70]
    fixed: [procrastinate==0.11.0, psycopg2-binary==2.9.9, setuptools<70]
    plan: apps/plans/libraries/fixed/procrastinate.yaml
    case: --effect outage --service worker
    shows: run in order
  - library: saq
    what: a worker hangs after losing its connection to PostgreSQL
    source: https://github.com/tobymao/saq/pull/163
    python: "3.11"
    buggy: [saq==0.16.3, "psycopg[binary]==3.2.3", psycopg-pool==3.2.3]
    fixed: [saq==0.16.4, "psycopg[binary]==3.2.3", psycopg-pool==3.2.3]
    plan: apps/plans/libraries/fixed/saq.yaml
    case: --effect crash-receiver --service worker --step COMMIT
    shows: no job is left waiting
  - library: rq
    what: a client that is killed between two commands leaves a job that never runs
    source: https://github.com/rq/rq/pull/761
    python: "3.9"
    buggy: [rq==0.7.0, redis==2.10.6, click<8]
    fixed: [rq==0.8.0, redis==2.10.6, click<8]
    plan: apps/plans/libraries/fixed/rq.yaml
    shows: no job is still queued
    # Since Python 3.7, `async` can no longer be the name of an argument.
    prepare: sed -i 's/\basync\b/is_async/g' lib/*/site-packages/rq/queue.py
  - library: kombu
    what: Celery workers stop taking jobs after Redis restarts
    source: https://github.com/celery/kombu/pull/2007
    python: "3.11"
    buggy: [kombu==5.3.7, celery==5.4.0, redis==5.0.4]
    fixed: [kombu==5.4.0, celery==5.4.0, redis==5.0.4]
    plan: apps/plans/libraries/fixed/kombu.yaml
    case: --effect crash-receiver --step ack
    shows: no job is left waiting

# This list was committed before any of these versions had run in Weaklink. Do not change it.
listed first:
  - library: dramatiq
    what: workers hang after losing their connection to Redis
    source: https://github.com/Bogdanp/dramatiq/issues/207
    python: "3.9"
    buggy: [dramatiq==1.5.0, redis==3.5.3]
    fixed: [dramatiq==1.6.0, redis==3.5.3]
    plan: apps/plans/libraries/fixed/dramatiq.yaml
    case: --effect outage --step ack
    shows: each job that was accepted is done
  - library: arq
    what: with several workers, a cron job runs twice
    source: https://github.com/python-arq/arq/issues/196
    python: "3.9"
    buggy: [arq==0.19.1, aioredis==1.3.1, async-timeout==3.0.1, pydantic==1.10.13]
    fixed: [arq==0.20, aioredis==1.3.1, async-timeout==3.0.1, pydantic==1.10.13]
    plan: apps/plans/libraries/fixed/arq.yaml
    shows: no run of the cron job is done twice
  - library: celery-redbeat
    what: a scheduler that failed to get its lock runs anyway, and tasks are sent twice
    source: https://github.com/sibson/redbeat/issues/208
    python: "3.9"
    buggy: [celery-redbeat==2.0.0, celery==5.2.7, redis==4.5.5]
    fixed: [celery-redbeat==2.1.0, celery==5.2.7, redis==4.5.5]
    plan: apps/plans/libraries/fixed/celery-redbeat.yaml
    shows: no reminder is sent twice
  - library: spinach
    what: the jobs of a worker that was killed are lost
    source: https://github.com/NicolasLM/spinach/compare/v0.0.11...v0.0.12
    python: "3.9"
    buggy: [spinach==0.0.11, redis==3.5.3]
    fixed: [spinach==0.0.12, redis==3.5.3]
    plan: apps/plans/libraries/fixed/spinach.yaml
    shows: each job that was accepted is done
  - library: taskiq-redis
    what: if a worker is killed while it holds a lock, unfinished jobs are never reclaimed
    source: https://github.com/taskiq-python/taskiq-redis/pull/107
    python: "3.11"
    buggy: [taskiq-redis==1.2.1, taskiq==0.12.1, redis==7.1.0]
    fixed: [taskiq-redis==1.2.2, taskiq==0.12.1, redis==7.1.0]
    plan: apps/plans/libraries/fixed/taskiq-redis.yaml
    shows: each job that was accepted is done
  - library: pgqueuer
    what: a long job is started again while it still runs
    source: https://github.com/janbjorge/pgqueuer/issues/430
    python: "3.11"
    buggy: [pgqueuer==0.23.2, asyncpg==0.30.0]
    fixed: [pgqueuer==0.24.0, asyncpg==0.30.0]
    plan: apps/plans/libraries/fixed/pgqueuer.yaml
    case: --list
    shows: no job runs twice at the same time
  - library: django-q
    what: with several clusters, a scheduled task runs twice
    source: https://github.com/Koed00/django-q/issues/231
    python: "3.9"
    buggy: [django-q==1.0.2, django==2.2.28, arrow==0.15.8, psycopg2-binary==2.8.6]
    fixed: [django-q==1.1.0, django==2.2.28, arrow==0.15.8, psycopg2-binary==2.8.6]
    plan: apps/plans/libraries/fixed/django-q.yaml
    case: --effect delay-reply --step django_q_schedule
    shows: no schedule becomes two tasks
  - library: procrastinate
    what: after a database error, a worker stops starting periodic jobs
    source: https://github.com/procrastinate-org/procrastinate/pull/1463
    python: "3.11"
    buggy: [procrastinate==3.5.3, "psycopg[binary]==3.2.10", psycopg-pool==3.2.6]
    fixed: [procrastinate==3.6.0, "psycopg[binary]==3.2.10", psycopg-pool==3.2.6]
    plan: apps/plans/libraries/fixed/procrastinate-3.yaml
    case: --effect lose-reply --step defer_periodic_job
    shows: periodic jobs go on
  - library: chancy
    what: a job that is waiting for a retry is deleted
    source: https://github.com/TkTech/chancy/blob/main/CHANGELOG.md#0260
    python: "3.11"
    buggy: [chancy==0.25.1, "psycopg[binary]==3.3.6"]
    fixed: [chancy==0.26.0, "psycopg[binary]==3.3.6"]
    plan: apps/plans/libraries/fixed/chancy.yaml
    case: --effect crash-before --step done
    shows: each job that was accepted is done
  - library: dbos
    what: a workflow that loses its connection to PostgreSQL never finishes
    source: https://github.com/dbos-inc/dbos-transact-py/compare/1.1.0...1.2.0
    python: "3.11"
    buggy: [dbos==1.1.0, "psycopg[binary]==3.2.10", sqlalchemy==2.0.41,
      opentelemetry-sdk==1.33.1]
    fixed: [dbos==1.2.0, "psycopg[binary]==3.2.10", sqlalchemy==2.0.41,
      opentelemetry-sdk==1.33.1]
    plan: apps/plans/libraries/fixed/dbos.yaml
    shows: each workflow that was started succeeds

faults of real incidents:
  - library: bullmq
    what: a worker takes no more jobs after Redis was down for several seconds
    source: https://github.com/taskforcesh/bullmq/issues/4585
    buggy: [bullmq@6.1.2, ioredis@5.11.1]
    fixed: [bullmq@6.7.6, ioredis@5.11.1]
    plan: apps/plans/libraries/fixed/bullmq.yaml
    live: true
    case: --effect outage --service worker --step BZPOPMIN
    shows: every accepted order is shipped
  - library: bullmq
    what: a job stays active forever after its sandboxed process dies
    source: https://github.com/taskforcesh/bullmq/pull/2979
    buggy: [bullmq@5.34.3, ioredis@5.4.2]
    fixed: [bullmq@5.34.4, ioredis@5.4.2]
    plan: apps/plans/libraries/fixed/bullmq.yaml
    live: true
    case: --effect crash-process --step /ship
    shows: every accepted order is shipped
  - library: ioredis
    what: a blocking read on a dead connection ignores its timeout
    source: https://github.com/redis/ioredis/pull/2052
    buggy: [ioredis@5.8.2]
    fixed: [ioredis@5.9.0]
    plan: apps/plans/libraries/fixed/ioredis.yaml
    live: true
    case: --effect silence --step BLPOP
    shows: every accepted job is done
  - library: mysql2
    what: a pool keeps a connection that a failover has made read-only
    source: https://github.com/sidorares/node-mysql2/pull/4075
    buggy: [mysql2@3.17.1]
    fixed: [mysql2@3.17.2]
    plan: apps/plans/libraries/fixed/mysql2.yaml
    live: true
    case: --effect read-only
    shows: not-recovered|service-stopped
  - library: rabbitmq-client
    what: after one timeout during a reconnection, declaring a queue always fails
    source: https://github.com/cody-greene/node-rabbitmq-client/issues/62
    buggy: [rabbitmq-client@5.0.0]
    fixed: [rabbitmq-client@5.0.1]
    plan: apps/plans/libraries/fixed/rabbitmq-client.yaml
    live: true
    case: --effect outage --service broker
    shows: not-recovered|service-stopped
  - library: prefect
    what: a flow run stays pending forever after the reply to a state change is lost
    source: https://github.com/PrefectHQ/prefect/pull/11695
    python: "3.11"
    buggy: [prefect==2.14.16, pydantic<2, griffe<0.40, httpx<0.27, sqlalchemy==2.0.25, alembic<1.14,
            click<8.2, typer<0.10, aiosqlite<0.20, setuptools<70]
    fixed: [prefect==2.14.17, pydantic<2, griffe<0.40, httpx<0.27, sqlalchemy==2.0.25, alembic<1.14,
            click<8.2, typer<0.10, aiosqlite<0.20, setuptools<70]
    plan: apps/plans/libraries/fixed/prefect.yaml
    live: true
    case: --effect lose-reply --step /set_state --request create_flow_run
    shows: every flow run completes
