system:
  services:
    db: postgres
    payments: {stub: {POST /charges: {status: 201, idempotency_key: Idempotency-Key}}}
    migrate:
      command: [python3, shop.py, migrate]
      environment: &env {DATABASE_URL: "{db}", PAYMENTS_URL: "{payments}"}
      oneshot: true
      depends_on: db
    api: {command: [python3, shop.py, serve, "{client}"], environment: *env, depends_on: migrate}
    worker: {command: [python3, shop.py, work], environment: *env, depends_on: migrate}
