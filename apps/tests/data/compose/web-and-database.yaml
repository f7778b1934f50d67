# An application that is built from source, with fixed names and ports that a run must not use.
name: users-project
services:
  web:
    build: {context: app, tags: ["users-web:release"]}
    image: users-web
    container_name: users-web
    command: serve --port 8000
    environment:
      DATABASE_URL: postgresql://shop:secret@users-db/shop
    ports: ["18000:8000"]
    labels: {users-proxy.enable: "true"}
    depends_on:
      db: {condition: service_healthy}
    restart: unless-stopped
  db:
    image: postgres:17
    container_name: users-db
    environment: [POSTGRES_USER=shop, POSTGRES_PASSWORD=secret]
    ports: ["127.0.0.1:15432:5432"]
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck:
      test: pg_isready -U $$POSTGRES_USER
    restart: always
volumes:
  data:
