# No service runs unless a profile enables it.
services:
  api:
    image: example/api
    profiles: [app]
    ports: ["18000:8000"]
    depends_on:
      cache: {condition: service_started, required: false}
  cache:
    image: redis:7
    profiles: [cache]
  monitor:
    image: example/monitor
    profiles: [debug]
    privileged: true
