#!/usr/bin/env bash
# Unpacks the Docker Engine, its CLI and containerd of a later Debian release into a folder, beside the installed ones. Installs nothing.
#   deploy/newer-engine.sh [FOLDER [SUITE]]   FOLDER: deploy/engine when left out; SUITE: forky (28), trixie (26)
# Then FOLDER/usr/bin/docker is the CLI, and with PATH=FOLDER/usr/sbin:FOLDER/usr/bin:$PATH dockerd starts the engine, with the installed
# runc. Needs Debian 12 or newer.
set -euo pipefail
here=$(dirname "$0")
exec "$here/debian-packages.sh" "${1:-$here/engine}" "${2:-forky}" docker.io docker-cli containerd
