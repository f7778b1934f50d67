system:
  compose: apps/bench/published/oscar/compose.yaml
  variables: {PUBLISHED: "${PUBLISHED}"}
  timeout: 30s
  services:
    db: {startup_timeout: 3m}
    mail: {stub: smtp}
    web: {startup_timeout: 3m}
workload:
  command: ["${PUBLISHED}/oscar/venv/bin/pytest", -q, -c, /dev/null, --noconftest, -p, "no:cacheprovider", apps/bench/published/oscar/test_checkout.py]
