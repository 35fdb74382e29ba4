#!/bin/sh
# Starts a server in sentinel mode, for `ServerBuilder::binary`. A sentinel needs a writable
# configuration file as its first argument.
previous='' dir=''
for word; do
    [ "$previous" = --dir ] && dir=$word
    previous=$word
done
: >"$dir/sentinel.conf"
exec "$QUORLOCK_SERVER" "$dir/sentinel.conf" "$@" --sentinel
