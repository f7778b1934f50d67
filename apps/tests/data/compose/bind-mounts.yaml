# A development setup that mounts its source, data and configuration.
services:
  web:
    build: app
    ports: ["18000:8000"]
    volumes:
      - ./app:/app
      - /app/node_modules
      - ./not-created-yet:/uploads
      - /dev/null:/app/local.conf
      - /dev/shm:/dev/shm
  proxy:
    image: nginx
    ports: ["18443:443", "18080:80"]
    volumes:
      - ./app:/srv:ro
      - ./config:/etc/nginx/conf.d:ro
