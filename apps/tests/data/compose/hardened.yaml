# Settings that affect only the container, and are kept.
services:
  api:
    image: example/api
    expose: [8000]
    user: "1000:1000"
    read_only: true
    init: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    cap_add: [NET_BIND_SERVICE]
    devices: [/dev/fuse]
    security_opt: ["no-new-privileges:true", "seccomp:config/seccomp.json"]
    ulimits: {nofile: {soft: 1024, hard: 4096}}
    logging: {driver: syslog, options: {syslog-address: "tcp://users-logs:514"}}
    volumes: [{type: tmpfs, target: /cache}]
  offline:
    image: example/api
    network_mode: none
