#!/bin/sh
# Starts the Kvrocks in QUORLOCK_KVROCKS, for `ServerBuilder::binary`. Kvrocks rejects most of the
# options that the builder passes to Redis, so only the addresses and the directory are kept.
for word; do
    case $before in
    --dir) dir=$word ;;
    --port) port=$word ;;
    --unixsocket) socket=$word ;;
    esac
    before=$word
done
exec "${QUORLOCK_KVROCKS:-kvrocks}" --bind 127.0.0.1 --port "$port" --unixsocket "$socket" --dir "$dir" \
    --workers 2 --rocksdb.block_cache_size 16 >"$dir/log" 2>&1
