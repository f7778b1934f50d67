driver: live
system:
  timeout: 30s
  services:
    db: mariadb
    restore:
      command: [mariadb, "-h{db_host}", "-P{db_port}", "-u{db_user}", "-p{db_password}", "{db_name}",
        -e, "source ${PUBLISHED}/wordpress/dump.sql"]
      oneshot: true
    mail: {stub: smtp}
    blog:
      command: [php, -d, opcache.validate_timestamps=0, -S, "{address}:{client}", -t, "${PUBLISHED}/wordpress/site"]
      environment: {DATABASE_URL: "{db}", MAIL_HOST: "{mail_host}", MAIL_PORT: "{mail_port}"}
      depends_on: restore
      restart: always
      startup_timeout: 3m
workload:
  command: [python3, -S, apps/bench/published/scenarios.py, wordpress, "${PUBLISHED}"]
