# Values from the plan, from defaults, from .env and from a service's env_file.
services:
  api:
    image: example/api:${TAG:-latest}
    env_file: config/api.env
    environment:
      MODE: ${MODE:?set the mode}
      PRICE: $$5
    ports: ["${PUBLISHED_PORT:-18000}:${API_PORT}"]
  cache:
    image: redis:7
    env_file: config/api.env
    entrypoint: [sh, -c]
    command: ['exec redis-server --requirepass "$$CACHE_PASSWORD"']
