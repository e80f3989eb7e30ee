#!/usr/bin/env bash
# Unpacks packages of another Debian release into a folder, without their dependencies. Installs nothing. Needs Debian 12 or newer.
#   deploy/debian-packages.sh FOLDER SUITE PACKAGE...
set -euo pipefail
folder=$(realpath -m "$1")
suite=$2
shift 2
[ ! -e "$folder/complete" ] || exit 0

command -v apt-get >/dev/null || { echo "debian-packages.sh: this needs Debian's apt-get" >&2; exit 1; }
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' | grep -v security | grep '/debian/*$' | head -1)
mirror=${mirror:-http://deb.debian.org/debian}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work"/{lists,cache,parts,packages} "$folder"
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $suite main" >"$work/sources.list"

# apt with lists and caches of its own, so that the machine's choice of releases stays as it is.
separate_apt() {
  apt-get -q -o Dir::Etc::sourcelist="$work/sources.list" -o Dir::Etc::sourceparts="$work/parts" \
    -o Dir::Etc::preferencesparts="$work/parts" -o Dir::State::lists="$work/lists" -o Dir::Cache="$work/cache" \
    -o APT::Sandbox::User=root "$@" >>"$work/log" 2>&1 ||
    { echo "debian-packages.sh: Debian's packages of $suite could not be loaded from $mirror:" >&2; tail -5 "$work/log" >&2; exit 1; }
}
separate_apt update
cd "$work/packages"
separate_apt download "${@/%//$suite}"
for package in *.deb; do dpkg-deb -x "$package" "$folder"; done
# `setup.sh versions` prints this list.
for package in *.deb; do dpkg-deb --show --showformat '${Package}=${Version} ' "$package"; done >"$folder/complete"
