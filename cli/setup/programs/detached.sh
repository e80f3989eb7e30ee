#!/bin/sh
# Runs a command after the steps of earlier runs, and lets it finish even if the connection ends. Meanwhile it reports the last line of the log.
lock=$1 log=/var/log/shoal-setup.log
shift

while sleep 1 && echo "shoal-setup-activity $(tail -n 1 $log | tr '\r' ' ')"; do :; done &
setsid -w flock -o "$lock" sh -c 'printf "began on "; date; exec "$@"' sh "$@" </dev/null >>$log 2>&1
status=$?
kill $!
if [ $status != 0 ]; then
  tail -n 12 $log
  echo "$log has the whole output."
fi
exit $status
