title: SeaweedFS's Kafka gateway serves messages at wrong offsets after a restart
description: >
  Clients send messages through the experimental Kafka gateway of SeaweedFS 4.18, and poll them. The
  gateway is killed once, while the broker and the storage keep running. Afterwards, consumers get
  other messages at the offsets that producers were given, and their polls keep timing out.
  See docs/bugs-found.md.
system:
  services:
    gateway:
      packages: seaweedfs=4.18
      command: [weed, mq.kafka.gateway, "-ip={address}", "-port={client}", "-master={storage_host}:9333",
        -default-partitions=1, "-schema-registry-url={registry}"]
      depends_on: broker
      healthcheck: {log: became the coordinator registry leader}
      client:
        kafka:
          topic: {replicas: 1}
          consumer: {fetch.wait.max.ms: 100}    # the gateway abandons a fetch that takes longer
    broker:
      packages: seaweedfs=4.18
      command: [weed, mq.broker, "-ip={address}", "-port={client}", "-master={storage_host}:9333"]
      depends_on: storage                   # a broker that finds no filer does not become ready
      healthcheck: {log: found balanacer}
    storage:                                # the master, a volume server and the filer
      packages: seaweedfs=4.18
      command: [weed, server, "-ip={address}", "-dir={data}", -filer, "-filer.port={client}",
        -filer.localSocket=filer.sock, -master.peers=none, -master.telemetry=false,
        -master.volumeSizeLimitMB=64, -volume.max=40]
    registry:                               # the gateway needs a schema registry, which may be empty
      command: [python3, -m, http.server, -b, "{address}", "{client}"]
      files: {subjects: "[]"}
  timeout: 3s
driver: live
driver_options: {base_port: 9093}           # the gateway advertises this port, whatever -port says
hosts: namespaces
workload: {name: kafka, poll_ratio: 0.3}
nemesis:
  - {fault: kill, targets: gateway, at: 4s, duration: 1s}
time_limit: 20s
concurrency: 6
rate: 40
expect: {kafka: invalid, availability: invalid}
