#!/bin/sh
# The program of every service in the random comparison. It prints what it was given, and then behaves as PROGRAM says.
# "write NAME" creates a file in the service's volume, and ends.

data() { for file in /data/*; do [ ! -e "$file" ] || printf '%s,' "${file##*/}"; done; }
given() { echo "image=$VERSION word=${WORD-unset} data=$(data)"; }
pause() { sleep "$1" & wait $!; }

if [ "${1-}" = write ]; then
  given
  [ ! -d /data ] || : >"/data/$2"
  exit 0
fi

trap '[ "$PROGRAM" != slow ] || sleep 1; rm -f /ready; echo stop; exit 0' TERM
trap 'rm -f /ready; echo crash; exit 3' USR1
rm -f /ready
# This file is outside of volumes. Each run of a job has a new container under Shoal.
case $PROGRAM in exits | fails) : >/starts ;; *) echo >>/starts ;; esac
echo "start $(given) starts=$(wc -l </starts) file=$(cat /app.conf 2>/dev/null)"
case $PROGRAM in
  fails) exit 1 ;;
  exits) pause 0.5 && exit 0 ;;
  slow) pause 2 ;;
esac
[ "$PROGRAM" = sick ] || : >/ready
echo ready
while :; do pause 100000; done
