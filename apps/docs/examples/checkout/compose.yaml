x-app: &app
  build: .
  environment:
    DATABASE_URL: postgresql://shop:secret@db:5432/shop
    PAYMENTS_URL: https://payments.example
  depends_on:
    migrate: {condition: service_completed_successfully}

services:
  db:
    image: postgres:17
    environment: {POSTGRES_USER: shop, POSTGRES_PASSWORD: secret}
    healthcheck:
      test: [CMD, pg_isready, -h, 127.0.0.1]
      interval: 2s
      retries: 30

  migrate:
    <<: *app
    command: python shop.py migrate
    depends_on:
      db: {condition: service_healthy}

  api:
    <<: *app
    ports: ["127.0.0.1:8000:8000"]

  worker:
    <<: *app
    command: python shop.py work
