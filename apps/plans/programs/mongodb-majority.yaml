title: MongoDB loses no insert that was acknowledged with w="majority"
description: >
  Like mongodb-w1, but a majority of the members must store each insert before it is acknowledged.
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
workload: mongodb_inserts:MajorityWriter
nemesis: {fault: partition, targets: leader, at: 4s, duration: 5s}
time_limit: 12s
concurrency: 3
rate: 10
