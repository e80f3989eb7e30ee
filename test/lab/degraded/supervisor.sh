#!/bin/sh
# Usage: supervisor.sh COMMAND...
# Restarts COMMAND whenever it ends, and gives it the variable that systemd would.
while :; do
  sh -c 'SYSTEMD_EXEC_PID=$$ exec "$@"' sh "$@"
  sleep 1
done
