services:
  api:
    image: python:3.13-alpine
    command: python /app/ledger.py serve
    environment:
      BUG: ${BUG:-}
      PAYMENTS: http://payments:9000/charges
    ports: ["8000:8000"]
    volumes: ["./ledger.py:/app/ledger.py:ro", "orders:/data"]
    depends_on: [payments]

  payments:
    image: example/payments-that-a-stub-replaces
    expose: [9000]

volumes:
  orders:
