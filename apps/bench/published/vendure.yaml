driver: live
system:
  timeout: 30s
  services:
    db: postgres
    restore: {command: [psql, "{db}", -q1, -v, ON_ERROR_STOP=1, -f, "${PUBLISHED}/vendure/dump.sql"], oneshot: true, startup_timeout: 3m}
    mail: {stub: smtp}
    api: &vendure
      command: ["${PUBLISHED}/vendure/node/bin/node", apps/bench/published/vendure/main.js, api, "{address}", "{client}"]
      environment: {DATABASE_URL: "{db}", MAIL_HOST: "{mail_host}", MAIL_PORT: "{mail_port}",
        NODE_PATH: "${PUBLISHED}/vendure/node_modules", NODE_COMPILE_CACHE: "${PUBLISHED}/vendure/cache"}
      depends_on: restore
      restart: always
      startup_timeout: 3m
    worker:
      <<: *vendure
      command: ["${PUBLISHED}/vendure/node/bin/node", apps/bench/published/vendure/main.js, worker]
      healthcheck: {log: Worker is ready}
workload:
  command: [python3, -S, apps/bench/published/scenarios.py, vendure, "${PUBLISHED}"]
