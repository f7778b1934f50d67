# A service that finds another by its address.
services:
  api:
    image: example/api
    command: serve --peer 10.99.0.5
  peer:
    image: example/api
    networks:
      default: {ipv4_address: 10.99.0.5}
networks:
  default:
    ipam: {config: [{subnet: 10.99.0.0/24}]}
