system:
  compose: compose.yaml
  services:
    payments: {stub: {POST /charges: {status: 201, idempotency_key: Idempotency-Key}}}
    worker: {environment: {PAYMENTS_URL: "{payments}"}}
