driver: live
system:
  timeout: 30s
  services:
    db: postgres
    restore: {command: [psql, "{db}", -q1, -v, ON_ERROR_STOP=1, -f, "${PUBLISHED}/kinto/dump.sql"], oneshot: true, startup_timeout: 3m}
    api:
      command: ["${PUBLISHED}/kinto/venv/bin/pserve", apps/bench/published/kinto/kinto.ini, "address={address}:{client}"]
      environment: {KINTO_STORAGE_URL: "{db}", KINTO_PERMISSION_URL: "{db}"}
      depends_on: restore
      restart: always
      startup_timeout: 3m
workload:
  command: ["${PUBLISHED}/kinto/venv/bin/python", apps/bench/published/kinto/run_tests.py, -k, default_bucket]
  environment: {PYTHONPATH: "${PUBLISHED}/kinto"}
