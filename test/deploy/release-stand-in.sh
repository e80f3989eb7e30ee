#!/bin/sh
# Stands in for npm and for .ci/run in release.test.ts. It adds its command to the file CALLS, and fails if that command is FAILING.
set -eu
call=${0##*/}${1+ $*}
echo "$call" >>"$CALLS"
echo "output of $call"
[ "$CI" = true ]
[ "$call" != "${FAILING:-}" ]
[ -z "${CHANGED:-}" ] || echo >>"$CHANGED"
case $call in *package*)
  [ "$ARCHITECTURES" = amd64,arm64 ]
  mkdir dist/packages
  [ "$1" = test ] || CONTENT=
  for file in shoal.tgz shoal_amd64.deb shoal_arm64.deb; do echo "${CONTENT:-}" >"dist/packages/$file"; done
  ;;
esac
