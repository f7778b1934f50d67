#!/bin/bash
# Show, without Weaklink, that OPTIMIZE TABLE can block all reads of a table for 50 seconds.
# Needs mariadb-server. Run it as root, in a network namespace:
#
#     unshare -n bash mariadb_optimize.sh
set -eu
directory=$(mktemp -d)
trap 'kill -9 $(jobs -p); wait 2>/dev/null; rm -rf "$directory"' EXIT
cd "$directory"

sql() {
  mariadb --no-defaults --socket="$directory/socket" --user=root -N --delimiter=// --execute "$1"
}

mariadb-install-db --no-defaults --user=root --datadir="$directory/data" \
  --innodb-log-file-size=16M >/dev/null
chown -R nobody .
setpriv --reuid=nobody --regid=nogroup --clear-groups \
  mariadbd --no-defaults --datadir="$directory/data" --socket="$directory/socket" \
  --skip-networking --innodb-log-file-size=16M 2>server.log &
for _ in $(seq 90); do
  sql "select version()" 2>/dev/null && break
  sleep 1
done

# Each transaction locks the row, and then opens the table again.
sql "use test //
  create table t (k int primary key, v int) //
  insert into t values (1, 0) //
  create procedure increment() for i in 1..20000 do
    start transaction;
    update t set v = v + 1 where k = 1;
    do sleep(0.005);
    select v into @v from t where k = 1;
    commit;
  end for"
for _ in 1 2 3 4; do
  sql "call test.increment()" 2>/dev/null &
done

for attempt in $(seq 200); do
  sql "optimize table test.t" >/dev/null
  SECONDS=0
  sql "select v from test.t" >/dev/null
  if ((SECONDS > 10)); then
    echo "After OPTIMIZE TABLE had returned (attempt $attempt), a SELECT took $SECONDS s."
    exit
  fi
done
echo "No SELECT was blocked."
