# A cluster of three etcd members. The image mirrors etcd's release image, which has no shell.
x-etcd: &etcd
  image: rancher/mirrored-coreos-etcd:v3.5.12
  restart: always

x-cluster: &cluster
  ETCD_DATA_DIR: /etcd-data
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380

services:
  etcd1:
    <<: *etcd
    container_name: etcd1
    environment:
      <<: *cluster
      ETCD_NAME: etcd1
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd1:2380
    ports: ["127.0.0.1:12379:2379"]
    volumes: ["etcd1-data:/etcd-data"]

  etcd2:
    <<: *etcd
    container_name: etcd2
    environment:
      <<: *cluster
      ETCD_NAME: etcd2
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd2:2380
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["etcd2-data:/etcd-data"]

  etcd3:
    <<: *etcd
    container_name: etcd3
    environment:
      <<: *cluster
      ETCD_NAME: etcd3
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd3:2380
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["etcd3-data:/etcd-data"]

volumes:
  etcd1-data: {name: etcd1-data}
  etcd2-data: {name: etcd2-data}
  etcd3-data: {name: etcd3-data}
