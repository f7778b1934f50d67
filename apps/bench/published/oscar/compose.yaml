services:
  db:
    image: postgres:17
    environment: {POSTGRES_PASSWORD: only-for-tests}
    volumes: ["${PUBLISHED}/oscar/dump.sql:/docker-entrypoint-initdb.d/dump.sql:ro", "db:/var/lib/postgresql/data"]
  web:
    image: local/oscar
    command: [python, -m, gunicorn, --threads=4, --timeout=120, "--bind=:8000", "django.core.wsgi:get_wsgi_application()"]
    environment: {DJANGO_SETTINGS_MODULE: shop, DATABASE_URL: "postgresql://postgres:only-for-tests@db:5432/postgres", EMAIL_HOST: mail}
    expose: [8000]
    depends_on: [db]
    restart: always
volumes: {db: {}}
