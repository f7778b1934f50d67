system:
  compose: apps/bench/published/pretalx/compose.yaml
  variables: {PUBLISHED: "${PUBLISHED}"}
  timeout: 30s
  services:
    db: {startup_timeout: 3m}
    mail: {stub: smtp}
    api: {startup_timeout: 3m}
    worker: {startup_timeout: 3m, healthcheck: {log: " ready."}}
workload:
  command: [python3, -S, apps/bench/published/scenarios.py, pretalx, "${PUBLISHED}"]
