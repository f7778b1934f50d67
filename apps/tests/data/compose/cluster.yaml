# Numbered services that form one cluster, in an image whose name does not say what it runs.
x-member: &member
  image: example/tools
  restart: always
  environment:
    ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:4001
    ETCDCTL_ENDPOINTS: http://etcd1:4001,http://etcd2:4001,http://etcd3:4001
services:
  etcd1: {<<: *member, command: etcd --name etcd1, expose: [2380]}
  etcd2: {<<: *member, command: etcd --name etcd2, expose: [2380]}
  etcd3: {<<: *member, command: etcd --name etcd3, expose: [2380]}
