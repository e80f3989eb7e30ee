#!/usr/bin/env bash
# Unpacks packages of another Debian release into a folder, without their dependencies. Installs nothing. Needs Debian 12 or newer.
#   deploy/debian-packages.sh FOLDER SUITE PACKAGE...
# Calls with the same folder in PACKAGE_LISTS download each release's list of packages only once.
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
state=${PACKAGE_LISTS:-$work}/$suite
mkdir -p "$state"/{lists,cache,parts} "$work/packages" "$folder"

# apt with lists and caches of its own, so that the machine's choice of releases stays as it is.
separate_apt() {
  apt-get -q -o Dir::Etc::sourcelist="$state/sources.list" -o Dir::Etc::sourceparts="$state/parts" \
    -o Dir::Etc::preferencesparts="$state/parts" -o Dir::State::lists="$state/lists" -o Dir::Cache="$state/cache" \
    -o APT::Sandbox::User=root "$@" >>"$work/log" 2>&1 ||
    { echo "debian-packages.sh: Debian's packages of $suite could not be loaded from $mirror:" >&2; tail -5 "$work/log" >&2; exit 1; }
}
if [ ! -e "$state/updated" ]; then
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $suite main" >"$state/sources.list"
  separate_apt update
  touch "$state/updated"
fi
cd "$work/packages"
separate_apt download "${@/%//$suite}"
for package in *.deb; do dpkg-deb -x "$package" "$folder"; done
# `setup.sh versions` prints this list.
for package in *.deb; do dpkg-deb --show --showformat '${Package}=${Version} ' "$package"; done >"$folder/complete"
