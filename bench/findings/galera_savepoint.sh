#!/bin/bash
# Show, without Weaklink, that Galera replicates a row that was rolled back to a savepoint.
# Needs mariadb-server, galera-4 and rsync. Run it as root, in a network namespace:
#
#     unshare -n bash galera_savepoint.sh
set -eu
ip link set lo up
directory=$(mktemp -d)
trap 'kill -9 $(jobs -p); wait 2>/dev/null; rm -rf "$directory"' EXIT
cd "$directory"

sql() {
  mariadb --no-defaults --socket="$directory/$1.sock" --user=root -N --execute "$2"
}

start_node() {
  setpriv --reuid=nobody --regid=nogroup --clear-groups \
    mariadbd --no-defaults --datadir="$directory/$1" --socket="$directory/$1.sock" \
    --port="330$1" --innodb-log-file-size=16M --binlog-format=row --wsrep-on \
    --wsrep-provider=/usr/lib/galera/libgalera_smm.so --wsrep-cluster-address="gcomm://$2" \
    --wsrep-node-address="127.0.0.1:40${1}0" --wsrep-sync-wait=15 2>"$1.log" &
  for _ in $(seq 90); do
    sql "$1" "select count(*) from mysql.user" >/dev/null 2>&1 && return
    sleep 1
  done
  tail -30 "$1.log"
  exit 1
}

mariadb-install-db --no-defaults --user=root --datadir="$directory/1" \
  --innodb-log-file-size=16M >/dev/null
mkdir 2
chown -R nobody .
start_node 1 ""
sql 1 "create table test.t (k int primary key)"
start_node 2 127.0.0.1:4010

sql 1 "select version();
  begin;
  select * from test.t where k = 0;
  savepoint a;
  insert into test.t values (1);
  rollback to savepoint a;
  insert into test.t values (2);
  commit"
for node in 1 2; do
  echo "node $node has the rows $(sql $node "select group_concat(k) from test.t")"
done
