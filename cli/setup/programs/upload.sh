#!/bin/sh
# Stores its input as the package to install, if the checksum is right.
set -e
cache=$1 sha256=$2
mkdir -p "$cache"
cd "$cache"
trap 'rm -f part.$$' EXIT
cat >part.$$
echo "$sha256  part.$$" | sha256sum --check --status || { echo 'the package arrived damaged'; exit 1; }
mv part.$$ shoal.deb
