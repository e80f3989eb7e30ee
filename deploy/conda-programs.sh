#!/usr/bin/env bash
# Installs the programs that `npm test -- --all` needs and Debian lacks: an S3 server, a newer restic and PostgreSQL, Traefik, oauth2-proxy, and
# today's Docker clients. They come from conda-forge and go to node_modules/.cache. Without micromamba, the tests that need them are skipped.
set -euo pipefail
cd "$(dirname "$0")/.."

install_into() { # install_into FOLDER PACKAGE...
  local prefix=$PWD/node_modules/.cache/$1
  shift
  [ "$(cat "$prefix/complete" 2>/dev/null)" != "$*" ] || return 0
  command -v micromamba >/dev/null || { echo "Install micromamba to get $* from conda-forge." >&2; exit 1; }
  echo "installing $* from conda-forge" >&2
  rm -rf "$prefix"
  micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$@" >&2
  echo "$*" >"$prefix/complete"
}

install_into shoal-conda restic=0.18.1 seaweedfs=4.18 traefik=3.7.1 oauth2-proxy=7.15.1
# The Docker clients have their own folder, so that a test that puts the programs above on its PATH keeps Debian's clients.
install_into shoal-conda-docker docker-cli=29.5.2 docker-compose=5.5.1
# PostgreSQL has its own folder too, because it brings programs such as openssl.
install_into shoal-conda-postgres postgresql=18.6
