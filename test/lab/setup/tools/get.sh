#!/bin/sh
# Prints the page of a name or an address. A static busybox resolves names only in nslookup.
set -e
case $1 in
  [0-9]*) address=$1 ;;
  *) address=$(nslookup -type=a "$1." | sed -n 's/^Address: //p' | head -n 1) ;;
esac
wget -qO- "${address:?the name does not resolve}"
