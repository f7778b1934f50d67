driver: live
system:
  timeout: 30s
  services:
    db: mongodb
    mail: {stub: smtp}
    api:
      command: ["${PUBLISHED}/parse/node/bin/node", apps/bench/published/parse/server.js]
      environment: {PORT: "{client}", DATABASE_URL: "{db}", SMTP_URL: "{mail}",
        NODE_PATH: "${PUBLISHED}/parse/node_modules", NODE_COMPILE_CACHE: "${PUBLISHED}/parse/cache"}
      restart: always
      startup_timeout: 3m
workload:
  command: ["${PUBLISHED}/parse/venv/bin/pytest", -q, -c, /dev/null, --noconftest, -p, "no:cacheprovider", apps/bench/published/parse/test_notes.py]
