#!/bin/bash
# Show, without Weaklink, that a schema change can make a Galera node's purge loop and allocate
# memory without bound, if another table has an index on a virtual column.
# Needs mariadb-server, galera-4 and gdb. Run it as root, in a network namespace:
#
#     unshare -n bash galera_purge_loop.sh [virtual|stored] [--skip-wsrep-on]
#
# The arguments are the controls: a stored column, and a server without Galera.
set -eu
kind=${1:-virtual}
ip link set lo up
directory=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null; wait 2>/dev/null; rm -rf "$directory"' EXIT
cd "$directory"

sql() {
  timeout 30 mariadb --no-defaults --socket="$directory/socket" --user=root -N --execute "$1"
}

stop_server_if_it_grows() {
  local megabytes=0
  while ((megabytes < 1000)); do
    sleep 0.1
    megabytes=$(awk '/VmRSS/ {print int($2 / 1024)}' "/proc/$server/status")
  done
  echo "The server has grown to $megabytes MB. Its busy background threads:"
  gdb -batch -p "$server" -ex "thread apply all backtrace" -ex kill 2>/dev/null |
    awk -v RS= '/tpool/ && !/wait_for_tasks/' | cut -c1-100
}

mariadb-install-db --no-defaults --user=root --datadir="$directory/data" \
  --innodb-log-file-size=16M >/dev/null
chown -R nobody .
setpriv --reuid=nobody --regid=nogroup --clear-groups \
  mariadbd --no-defaults --datadir="$directory/data" --socket="$directory/socket" \
  --innodb-log-file-size=16M --binlog-format=row --wsrep-on \
  --wsrep-provider=/usr/lib/galera/libgalera_smm.so --wsrep-cluster-address=gcomm:// \
  --wsrep-node-address=127.0.0.1 "${@:2}" 2>server.log &
server=$!
for _ in $(seq 90); do
  sql "select version() from mysql.user limit 1" 2>/dev/null && break
  sleep 1
done
stop_server_if_it_grows &

sql "use test;
  create table plain (k int primary key, v int, index (v));
  create table computed (k int primary key, v int, w int as (v + 1) $kind, index (w));
  insert into plain select seq, 0 from seq_1_to_2000;
  insert into computed (k, v) select seq, 0 from seq_1_to_20"

for attempt in $(seq 1000); do
  # The updates give purge something to do in both tables.
  if ! sql "use test;
    update plain set v = v + 1;
    update computed set v = v + 1;
    do sleep(rand() / 20);
    alter table plain add column extra int;
    alter table plain drop column extra"; then
    sleep 5  # For the stacks.
    echo "Attempt $attempt did not finish."
    exit
  fi
done
echo "All attempts finished."
