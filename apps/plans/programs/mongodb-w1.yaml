title: MongoDB rolls back inserts that an isolated primary acknowledged with w=1
description: >
  The primary of a three-member replica set is partitioned from the other members. It accepts
  writes until it steps down, and rolls them back when it rejoins. The workload is in
  mongodb_inserts.py. From conda-forge: mongodb.
system:
  command: [mongod, --replSet, rs, --bind_ip, "{address}", --port, "{client}", --dbpath, "{data}", --nounixsocket]
  peer_format: "{address}:{client}"
  post_start:
    - python3
    - -c
    - |
      import sys, time, pymongo
      members = [dict(_id=i, host=host) for i, host in enumerate(sys.argv[2:])]
      settings = dict(electionTimeoutMillis=2000, heartbeatIntervalMillis=500)
      client = pymongo.MongoClient(sys.argv[1], directConnection=True)
      client.admin.command("replSetInitiate", dict(_id="rs", members=members, settings=settings))
      while "primary" not in client.admin.command("hello"):  # The partition needs a leader.
          time.sleep(0.1)
    - "{address}:{client}"
    - "{each_member}"
  role:
    command:
      - python3
      - -c
      - import sys, pymongo; print(pymongo.MongoClient(sys.argv[1], directConnection=True).is_primary)
      - "{address}:{client}"
    names: {"True": leader, "False": follower}
driver: live
workload: mongodb_inserts:Writer
nemesis: {fault: partition, targets: leader, at: 4s, duration: 5s}
time_limit: 12s
concurrency: 3
rate: 10
expect: {no acknowledged insert is lost: invalid}
