# A proxy that watches the engine's containers.
services:
  proxy:
    image: traefik
    ports: ["18080:80"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
  api:
    image: example/api
    expose: [8000]
    depends_on: [proxy]
