driver: live
system:
  timeout: 30s
  services:
    db: postgres
    restore: {command: [psql, "{db}", -q1, -v, ON_ERROR_STOP=1, -f, "${PUBLISHED}/gitea/dump.sql"], oneshot: true, startup_timeout: 3m}
    mail: {stub: smtp}
    api:
      init: [sh, apps/bench/published/gitea/configure.sh]
      command: ["${PUBLISHED}/gitea/package/bin/gitea", web]
      environment: {GITEA_WORK_DIR: "{data}", ADDRESS: "{address}", PORT: "{client}",
        DB_HOST: "{db_host}:{db_port}", DB_PASSWORD: "{db_password}", MAIL_HOST: "{mail_host}", MAIL_PORT: "{mail_port}"}
      depends_on: restore
      restart: always
      startup_timeout: 3m
workload:
  command: [python3, -S, apps/bench/published/scenarios.py, gitea, "${PUBLISHED}"]
