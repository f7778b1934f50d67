# The way out for host-network.yaml.
services:
  api:
    network_mode: !reset null
    expose: [8000]
