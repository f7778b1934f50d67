driver: live
system:
  timeout: 30s
  services:
    db: postgres
    restore: {command: [psql, "{db}", -q1, -v, ON_ERROR_STOP=1, -f, "${PUBLISHED}/pretalx/dump.sql"], oneshot: true, startup_timeout: 3m}
    redis: {redis: {settings: {appendonly: yes, appendfsync: always}}}
    mail: {stub: smtp}
    api: &pretalx
      command: ["${PUBLISHED}/pretalx/venv/bin/gunicorn", pretalx.wsgi, --preload, --threads=4, --timeout=120, "--bind={address}:{client}"]
      cwd: apps/bench/published/pretalx
      environment: {DJANGO_SETTINGS_MODULE: settings, DATABASE_URL: "{db}", PRETALX_DATA_DIR: "{data}",
        PRETALX_CELERY_BROKER: "{redis}", PRETALX_CELERY_BACKEND: "{redis}", CELERY_SKIP_CHECKS: 1,
        PRETALX_DB_TYPE: postgresql, PRETALX_SITE_URL: "http://127.0.0.1", PRETALX_MAIL_HOST: "{mail_host}", PRETALX_MAIL_PORT: "{mail_port}"}
      depends_on: restore
      restart: always
      startup_timeout: 3m
    worker:
      <<: *pretalx
      command: ["${PUBLISHED}/pretalx/venv/bin/python", -m, celery, -A, pretalx.celery_app, worker, --concurrency=1,
        --loglevel=info, --without-gossip, --without-mingle, --without-heartbeat]
      healthcheck: {log: " ready."}
workload:
  command: [python3, -S, apps/bench/published/scenarios.py, pretalx, "${PUBLISHED}"]
