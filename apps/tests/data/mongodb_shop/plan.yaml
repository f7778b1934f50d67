system:
  services:
    db: mongodb
    api:
      command: [python3, api.py, "{client}", "{db}"]
      environment: {BUG: "${BUG:-}"}
      depends_on: db
workload: mongodb_shopper:Shopper
nemesis: {fault: kill, targets: db, at: 2s, duration: 1s}
driver: live
time_limit: 6s
concurrency: 2
rate: 10
