system:
  compose: compose.yaml
  services:
    payments:
      hosts: [payments.example]
      stub: {POST /charges: {status: 201, idempotency_key: Idempotency-Key}}
