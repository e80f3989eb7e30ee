#!/bin/sh
# Runs a program for which the kernel follows no symbolic link below DIRECTORY: without-links.sh DIRECTORY PROGRAM [ARGUMENT...]
# That needs root, Linux 5.10 and util-linux 2.37. Without them, the program relies on its own checks.
set -eu
directory=$1
shift
unshare --mount true 2>/dev/null || exec "$@"
# shellcheck disable=SC2016 # The inner shell expands it.
exec unshare --mount --propagation=slave sh -c '
  { mount -n --rbind "$0" "$0" && mount -n -o remount,bind,nosymfollow "$0"; } 2>/dev/null
  exec "$@"' "$directory" "$@"
