#!/bin/sh
# Show, without Weaklink, that Mnesia repairs its schema by renaming a file that it has not synced.
# RabbitMQ cannot start if a second power failure then empties that file.
#
# This needs `erl` and `strace` on the PATH. See docs/bugs-found.md.

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory" || exit
schema=Mnesia.nonode@nohost/schema.DAT

erl -noshell -eval 'mnesia:create_schema([node()]), mnesia:start(), mnesia:stop(), halt().' > log

# A power failure can lose the header's flag that the file was closed.
printf '\0' | dd of=$schema bs=1 seek=11 conv=notrunc status=none

echo "The next start does this with the schema:"
strace -f -y -qq -o trace -e trace=pwrite64,pwritev,writev,fsync,fdatasync,rename,renameat \
    erl -noshell -eval 'mnesia:start(), timer:sleep(5000), halt().' > log
grep 'schema\.DAT' trace | grep -v '^[0-9]* *writev(1<' |
    sed -E 's/^[0-9]+ +([a-z0-9]+)\(.*\/(schema[A-Z.]*)>.*/\1 \2/; s/^[0-9]+ +(rename).*/\1/' | uniq

: > $schema
echo "With an empty schema, the start fails:"
erl -noshell -eval 'mnesia:start(), halt().' | grep -o -m 1 not_a_dets_file
