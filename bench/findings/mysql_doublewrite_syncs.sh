#!/bin/sh
# Count the writes and syncs of MySQL's doublewrite files, by default and with the method fsync.
#
# This needs mysqld and strace on PATH. The server listens on no network address.
set -eu
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
server="mysqld --no-defaults --user=$(id -un) --datadir=$directory/data --log-error=$directory/log"
echo "create database if not exists d; create table d.t (k int); drop table d.t; shutdown;" |
  sed 's/; /;\n/g' >"$directory/work.sql"

mysqld --version
$server --initialize-insecure
for option in "" --innodb-flush-method=fsync; do
  timeout 200 strace -f --seccomp-bpf -y -s 0 -o "$directory/trace" -e pwrite64,fsync,fdatasync \
    $server $option --skip-networking --mysqlx=off --socket="$directory/socket" \
    --init-file="$directory/work.sql"
  writes=$(grep -c 'pwrite64(.*dblwr' "$directory/trace" || true)
  syncs=$(grep -c 'sync(.*dblwr' "$directory/trace" || true)
  echo "${option:-default}: $writes writes, $syncs syncs"
done
