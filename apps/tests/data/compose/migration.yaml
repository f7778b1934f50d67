# A job in the database's image, and a worker in the image that another service builds.
name: users-project
services:
  db:
    image: postgres:17
    environment: {POSTGRES_HOST_AUTH_METHOD: trust}
  migrate:
    image: postgres:17
    entrypoint: [psql, -h, db, -f, /schema.sql, postgres]
    depends_on: [db]
    restart: "no"
  api:
    build: app
    ports: ["8000"]
    depends_on:
      migrate: {condition: service_completed_successfully}
  worker:
    image: users-project-api
    command: work
    depends_on: [api]
