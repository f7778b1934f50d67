# Credentials in secrets and in configuration files.
services:
  db:
    image: mariadb:11
    command: --skip-name-resolve
    environment:
      MARIADB_ROOT_PASSWORD_FILE: /run/secrets/root
      MARIADB_DATABASE: shop
    secrets: [root]
    expose: [3306, 33060]
  cache:
    image: valkey/valkey:8
    command: valkey-server /etc/cache.conf
    volumes: ["./config/redis.conf:/etc/cache.conf:ro"]
  api:
    build: {context: app, secrets: [token]}
    secrets: [token]
    configs: [{source: settings, target: /etc/api.ini}]
    expose: ["8000"]
secrets:
  root: {file: config/password.txt}
  token: {environment: TOKEN}
configs:
  settings: {content: "debug = true"}
