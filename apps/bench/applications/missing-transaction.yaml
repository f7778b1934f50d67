title: A debit and its credit are committed separately
system:
  services:
    db:
      postgres:
        setup:
          - create table accounts (id int primary key, balance int)
          - insert into accounts select generate_series(1, 40), 100
    api:
      command: [python3, apps/bench/applications/fastapi_apps/missing_transaction.py, "{address}", "{client}"]
      environment: {VERSION: "${VERSION:-buggy}", DATABASE_URL: "{db}"}
      restart: always
workload:
  operations:
    pay: {post: /payments, json: {customer: "{1..20}", merchant: "{21..40}", amount: "{1..9}"}}
properties:
  - name: the total balance is unchanged
    eventually:
      sql: select sum(balance) from accounts
      expect: 4000
      within: 60s
      settle: 45s
driver: sim
time_limit: 4s
rate: 2
concurrency: 2
