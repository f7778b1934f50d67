# The bugs of the blind test of the workload `same-state` in docs/measurements.md. They were sealed until then,
# so another measurement with them is not blind.
#
# This list is model-made. It was chosen without knowledge of the workload's code, and without judging
# whether the workload could find an entry.
#
# Rule of selection: every fix found in the public release notes of Redis and Valkey, up to about 15, where
# - a replica, or a reloaded AOF or RDB, differs from the primary, or the server crashes or refuses to load
#   while it replicates or reloads;
# - the project's cases, prototypes, docs and repository do not mention that fix;
# - conda-forge lists an affected version (docs/databases.md).
# Fixes that need a separate module or a corrupted file are outside the rule, as are those of cluster topology.
#
# Limits: no entry was reproduced, and no version was installed. `evidence` says why the version is taken to
# be affected. Some release notes were available only in part: those of Redis 7.0.6 to 7.2 and of Valkey 9.
# Those of Redis 6.2 and 8.4 were not read. `fixed` is a release with the fix, not always the earliest backport.

bugs:
- id: same-01
  system: redis
  affected: 7.0.4
  fixed: 7.0.9
  reference: redis/redis#11615
  symptom: A writable replica fails an assertion in beforeSleep, about commands still waiting to be propagated,
    when it expires a key that was written directly to it.
  evidence: 'The discussion of #11789 reports the crash on 7.0.8; the propagation code dates from 7.0.0.
    The release note and the fixed version are recalled, and were not confirmed.'

- id: same-02
  system: redis
  affected: 7.0.4
  fixed: 7.2.0
  reference: redis/redis#12451
  symptom: A function library that the primary accepted hits the load timeout on a replica, or while an RDB or AOF
    is loaded. The library is then missing, or the load fails.
  evidence: The notes of 7.2.0 list it among the fixes that are not specific to 7.2. Functions date from 7.0.0.

- id: same-03
  system: redis
  affected: 7.4.0
  fixed: 7.4.3
  reference: redis/redis#13853
  symptom: The server fails the assertion `c->duration == 0` if it is told to become a replica while a client waits
    for FLUSHDB or FLUSHALL to free memory in the background.
  evidence: 'In the notes of 7.4.3. The cause, #13167, precedes 7.4.0.'

- id: same-04
  system: redis
  affected: 7.4.0
  fixed: 8.2.0
  reference: redis/redis#14143
  symptom: A replica that loads a full sync from the socket exits and reports a corrupt RDB, instead of retrying,
    if the link breaks as it reads the earliest expiration time of a hash with expiring fields.
  evidence: In the notes of 8.2-RC1. That part of the RDB format dates from 7.4.0, so the version is inferred.

- id: same-05
  system: redis
  affected: 8.6.1
  fixed: 8.6.2
  reference: redis/redis#14848
  symptom: A replica crashes in prefetchCommands if clients send commands while a full sync discards its old keys.
    The fix's test uses I/O threads and more than 65,535 keys.
  evidence: In the notes of 8.6.2.

- id: same-06
  system: redis
  affected: 8.6.1
  fixed: 8.6.2
  reference: redis/redis#14869
  symptom: After an RDB is loaded, a stream's idempotency tokens no longer expire. The loaded copy keeps counting them
    (pids-tracked, iids-tracked) after IDMP-DURATION, and still treats their reuse as a duplicate.
    A token that is lost, rather than kept, does not match.
  evidence: In the notes of 8.6.2.

- id: same-07
  system: redis
  affected: 8.6.1
  fixed: 8.6.4
  reference: redis/redis#14963
  symptom: XREADGROUP without NOACK that names a new consumer and delivers nothing creates that consumer on the
    primary alone. A replica or a replayed AOF lacks it. A consumer created by XCLAIM or XAUTOCLAIM does not match.
  evidence: In the notes of 8.6.4.

- id: same-08
  system: redis
  affected: 8.8.0
  fixed: 8.10.0
  reference: redis/redis#15270
  symptom: VADD with CAS and SETATTR on an existing vector set does not count the attribute. If the set has no other,
    a reloaded RDB or a full sync lacks it. A difference in VINFO's attributes-count after that command also matches.
  evidence: The notes of 8.10-RC1 list it as a fix since 8.8.0.

- id: same-09
  system: valkey
  affected: 9.0.3
  fixed: 9.0.4
  reference: valkey-io/valkey#3625
  symptom: A replica uses freed memory, and may crash, if a full sync replaces its scripting engine while a slow
    script or function is still running on it.
  evidence: 'In the notes of 9.0.4, as CVE-2026-23631. #3625 to #3630 are the same fix for different branches.'

- id: same-10
  system: valkey
  affected: 9.0.3
  fixed: 9.0.6
  reference: valkey-io/valkey#3984
  symptom: With the default user disabled, replaying the AOF subjects commands to the ACL, and writes are silently
    missing after a restart.
  evidence: 'In the notes of 9.0.6, read in a third party''s quotation. Redis''s similar fix, #14545, is in
    bench/unknown_bugs/open.yaml.'

# Considered, but not part of the measurement.
left_out:
  redis/redis#15489: The check that rejects the RDB came after 8.8.0, the newest installable version.
  redis/redis#14897: The crash came from a change that was first released together with this fix.
  redis/redis#14085: No installable version is known to be affected.
  redis/redis#14274: No installable version is known to be affected.
  redis/redis#14276: No installable version is known to be affected.
  redis/redis#10459: No installable version is known to be affected.
  redis/redis#15916: No installable version is known to be affected.
  redis/redis#15447: The note gives no symptom, and the pull request was not found.
  redis/redis#15695: The defect replicates more than was asked, so the copies agree.
  redis/redis#11444: No release note or symptom of replication or persistence was found.
