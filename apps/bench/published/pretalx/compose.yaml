services:
  db:
    image: postgres:17
    environment: {POSTGRES_PASSWORD: only-for-tests}
    volumes: ["${PUBLISHED}/pretalx/dump.sql:/docker-entrypoint-initdb.d/dump.sql:ro", "db:/var/lib/postgresql/data"]
  redis:
    image: redis:7
    command: [redis-server, --appendonly, "yes", --appendfsync, always]
  worker: &pretalx
    image: local/pretalx
    command: [python, -m, celery, -A, pretalx.celery_app, worker, --concurrency=1,
      --loglevel=info, --without-gossip, --without-mingle, --without-heartbeat]
    environment: {DJANGO_SETTINGS_MODULE: settings, DATABASE_URL: "postgresql://postgres:only-for-tests@db:5432/postgres",
      PRETALX_DATA_DIR: /data, PRETALX_CELERY_BROKER: "redis://redis/0", PRETALX_CELERY_BACKEND: "redis://redis/0", CELERY_SKIP_CHECKS: 1,
      PRETALX_DB_TYPE: postgresql, PRETALX_SITE_URL: "http://127.0.0.1", PRETALX_MAIL_HOST: mail, PRETALX_MAIL_PORT: 25}
    volumes: [/data]
    depends_on: [db, redis]
    restart: always
  api:
    <<: *pretalx
    command: [python, -m, gunicorn, pretalx.wsgi, --preload, --threads=4, --timeout=120, "--bind=:8000"]
    expose: [8000]
volumes: {db: {}}
