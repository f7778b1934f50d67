# Several networks, one of which belongs to another project.
services:
  api:
    image: example/api
    hostname: api-host
    environment: {REDIS_URL: "redis://sessions", DB_HOST: database}
    links: ["db:database"]
    extra_hosts: ["host.docker.internal:host-gateway"]
    sysctls: {net.core.somaxconn: 1024}
    networks: [front, back]
    ports: ["18000:8000", "18125:8125/udp"]
  cache:
    image: redis:7
    networks:
      back: {aliases: [sessions], ipv4_address: 10.99.0.5}
  db:
    image: postgres:17
    networks: [back]
networks:
  front: {external: true, name: users-network}
  back:
    ipam: {config: [{subnet: 10.99.0.0/24}]}
