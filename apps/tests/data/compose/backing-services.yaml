# Servers other than SQL databases.
services:
  app:
    image: example/app
    environment:
      AMQP_URL: amqp://app:pw@broker/orders
      KAFKA_BOOTSTRAP_SERVERS: PLAINTEXT://kafka:9092
    labels: [traefik.http.services.app.loadbalancer.server.port=8000]
  broker:
    image: rabbitmq:4-management
    environment:
      RABBITMQ_DEFAULT_USER: app
      RABBITMQ_DEFAULT_PASS: pw
      RABBITMQ_DEFAULT_VHOST: orders
    ports: ["25672:15672"]
  kafka: {image: apache/kafka, ports: ["19092:9092"]}
  search: {image: opensearchproject/opensearch:2}
  mail: {image: axllent/mailpit, ports: ["11025:1025", "18025:8025"]}
