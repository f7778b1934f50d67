# The shop of ../shop.py. To enable a seeded bug, set BUG, such as BUG=lost.
x-app: &app
  build:
    context: ..
    dockerfile: compose-shop/Dockerfile
  environment:
    DATABASE_URL: postgresql://shop:secret@db:5432/shop
    REDIS_URL: redis://queue:6379/0
    BUG: ${BUG:-}
  depends_on:
    tables: {condition: service_completed_successfully}
    queue: {condition: service_healthy}
  restart: unless-stopped

services:
  db:
    image: postgres:17
    container_name: shop-db
    environment:
      POSTGRES_USER: shop
      POSTGRES_PASSWORD: secret
      POSTGRES_DB: shop
    ports: ["127.0.0.1:5432:5432"]
    volumes: ["db-data:/var/lib/postgresql/data"]
    healthcheck:
      test: [CMD-SHELL, "pg_isready -h 127.0.0.1 -U $$POSTGRES_USER"]
      interval: 5s
      retries: 10
    restart: unless-stopped

  queue:
    image: redis:7
    command: redis-server --appendonly yes
    volumes: ["./queue-data:/data"]
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 5s
    restart: unless-stopped

  tables:
    <<: *app
    command: python shop.py tables
    depends_on:
      db: {condition: service_healthy}
    restart: "no"

  api:
    <<: *app
    ports: ["8000:8000"]
    healthcheck:
      test: [CMD, wget, -qO-, "http://127.0.0.1:8000/health"]
      interval: 5s

  worker:
    <<: *app
    # Each worker needs a name that is unique and survives a restart.
    command: [sh, -c, "exec python shop.py work $$HOSTNAME"]

volumes:
  db-data:
    name: shop-db-data
