# A service that would reach every server on the machine.
services:
  api:
    image: example/api
    network_mode: host
