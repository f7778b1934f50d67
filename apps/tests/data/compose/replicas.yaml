# Both ways to set the number of containers.
services:
  api:
    image: example/api
    expose: [8000]
    deploy:
      replicas: 3
      resources: {limits: {memory: 256M}}
      restart_policy: {condition: on-failure}
  worker:
    image: example/api
    command: work
    scale: 2
  shell:
    image: example/api
    deploy: {replicas: 0}
