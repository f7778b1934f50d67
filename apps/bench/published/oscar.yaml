driver: live
system:
  timeout: 30s
  services:
    db: postgres
    restore: {command: [psql, "{db}", -q1, -v, ON_ERROR_STOP=1, -f, "${PUBLISHED}/oscar/dump.sql"], oneshot: true, startup_timeout: 3m}
    mail: {stub: smtp}
    web:
      command: ["${PUBLISHED}/oscar/venv/bin/gunicorn", --threads=4, --timeout=120, "--bind={address}:{client}",
        "django.core.wsgi:get_wsgi_application()"]
      cwd: apps/bench/published/oscar
      environment: {DJANGO_SETTINGS_MODULE: shop, DATABASE_URL: "{db}", EMAIL_HOST: "{mail_host}", EMAIL_PORT: "{mail_port}"}
      depends_on: restore
      restart: always
      startup_timeout: 3m
workload:
  command: ["${PUBLISHED}/oscar/venv/bin/pytest", -q, -c, /dev/null, --noconftest, -p, "no:cacheprovider", apps/bench/published/oscar/test_checkout.py]
