#!/bin/sh
# Checks the shell programs with shellcheck: those that nodes run for every kind of finding, and all others for errors and warnings.
set -eu
cd "$(dirname "$0")/.."
if ! command -v shellcheck >/dev/null; then
  echo 'shellcheck is not installed: run "apt-get install shellcheck"' >&2
  [ -z "${CI:-}" ]
  exit
fi
git grep -zlE --untracked '^#!.*[/ ](ba)?sh$|^# shellcheck shell=' -- ':!*.ts' ':!*.md' ':!*.yaml' | xargs -0 shellcheck --severity=warning
find agent cli -name '*.sh' -exec shellcheck {} +
find agent cli -name '*.pl' -print0 | xargs -0 -n 1 perl -Mwarnings=FATAL,all -c
