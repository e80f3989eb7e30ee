#!/usr/bin/env bash
# Installs the programs that `npm test -- --all` needs and Debian lacks: an S3 server, a newer restic, and Traefik. They come
# from conda-forge and go to node_modules/.cache/shoal-conda. Without micromamba, the tests that need them are skipped.
set -euo pipefail
cd "$(dirname "$0")/.."
prefix=$PWD/node_modules/.cache/shoal-conda
packages="restic=0.18.1 seaweedfs=4.18 traefik=3.7.1"

[ "$(cat "$prefix/complete" 2>/dev/null)" != "$packages" ] || exit 0
command -v micromamba >/dev/null || { echo "Install micromamba to get $packages from conda-forge." >&2; exit 1; }
echo "installing $packages from conda-forge" >&2
rm -rf "$prefix"
# shellcheck disable=SC2086
micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge $packages >&2
echo "$packages" >"$prefix/complete"
