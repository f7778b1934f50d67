# Bugs that people had, for bench/mended.py. Each section is a table of docs/why/mended.md.
#
#   what, source    what goes wrong, and where that is told
#   wrong, mended   requirements for pip; the library's own comes first
#   shows           a pattern for what `weaklink explore` calls the failure. Write it down only after
#                   you have looked at such a run, and have seen that it is this bug
#   prepare         a shell command that runs in the virtual environment's folder, after pip

known beforehand:
  - library: procrastinate
    what: two jobs with one lock run at once
    source: https://github.com/procrastinate-org/procrastinate/issues/103
    python: "3.9"
    wrong: [procrastinate==0.2.1, psycopg2-binary==2.9.9, setuptools<70]
    mended: [procrastinate==0.3.0, psycopg2-binary==2.9.9, setuptools<70]
    plan: plans/mended/procrastinate.yaml
  - library: procrastinate
    what: jobs with one lock run out of order
    source: https://github.com/procrastinate-org/procrastinate/issues/212
    python: "3.9"
    wrong: [procrastinate==0.10.0, psycopg2-binary==2.9.9, setuptools<70]
    mended: [procrastinate==0.11.0, psycopg2-binary==2.9.9, setuptools<70]
    plan: plans/mended/procrastinate.yaml
  - library: saq
    what: a worker hangs once its connection to PostgreSQL broke
    source: https://github.com/tobymao/saq/pull/163
    python: "3.11"
    wrong: [saq==0.16.3, "psycopg[binary]==3.2.3", psycopg-pool==3.2.3]
    mended: [saq==0.16.4, "psycopg[binary]==3.2.3", psycopg-pool==3.2.3]
    plan: plans/mended/saq.yaml
  - library: rq
    what: a client that is killed between two commands leaves a job that nobody does
    source: https://github.com/rq/rq/pull/761
    python: "3.9"
    wrong: [rq==0.7.0, redis==2.10.6, click<8]
    mended: [rq==0.8.0, redis==2.10.6, click<8]
    plan: plans/mended/rq.yaml
    # Since Python 3.7, `async` can no longer be the name of an argument.
    prepare: sed -i 's/\basync\b/is_async/g' lib/*/site-packages/rq/queue.py
  - library: kombu
    what: Celery's workers take no more jobs after Redis restarts
    source: https://github.com/celery/kombu/pull/2007
    python: "3.11"
    wrong: [kombu==5.3.7, celery==5.4.0, redis==5.0.4]
    mended: [kombu==5.4.0, celery==5.4.0, redis==5.0.4]
    plan: plans/mended/kombu.yaml
