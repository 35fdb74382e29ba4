#!/bin/sh
# A server for `ServerBuilder::binary` that lockers cannot tell from a real one: `INFO` shows its own path.
server=${QUORLOCK_SERVER:-$(command -v redis-server || command -v valkey-server)}
exec "$server" "$@"
