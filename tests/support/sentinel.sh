#!/bin/sh
# A server in sentinel mode, for `ServerBuilder::binary`: that takes a file, which it writes to, before all else.
for word; do
    [ "$before" = --dir ] && dir=$word
    before=$word
done
: > "$dir/sentinel.conf"
server=${QUORLOCK_SERVER:-$(command -v redis-server || command -v valkey-server)}
exec "$server" "$dir/sentinel.conf" "$@" --sentinel
