#!/bin/sh
# Installs the required packages, those optional packages that the host's sources have, and Shoal's uploaded package.
set -e
cache=$1 required=$2 optional=$3 hasShoal=$4
deb=$cache/shoal.deb
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
exec 3>&1

# Repeats a command for up to 5 minutes while it fails on a lock. DPkg::Lock::Timeout covers neither dpkg itself nor apt's lists and downloads.
patiently() {
  end=$(($(date +%s) + 300))
  until errors=$("$@" 2>&1 >&3 3>&-); do
    holder=$(echo "$errors" | grep -m 1 -e 'Could not get lock' -e 'locked by') || true
    if [ -z "$holder" ] || [ "$(date +%s)" -ge $end ]; then
      echo "$errors"
      return 1
    fi
    echo "waiting for another package manager to finish: ${holder#E: }"
    sleep 3
  done
  [ -z "$errors" ] || echo "$errors"
}
get() {
  patiently apt-get install -qy --no-install-recommends --no-remove -o Dpkg::Use-Pty=0 -o Dpkg::Options::=--force-confold "$@"
}
# One source that fails must not stop the installation from the others.
update() { patiently apt-get -q update || true; }

if [ -n "$(dpkg --audit; ls /var/lib/dpkg/updates)" ]; then
  patiently dpkg --force-confold --configure -a || true
  case $(dpkg-query -W -f "\${Status}" shoal) in *reinstreq*) patiently dpkg --unpack "$deb" ;; esac
  update
  get --fix-broken
fi

if [ -n "$required$optional" ]; then
  update
  set --
  for name in $required; do set -- "$@" "$name"; done
  for name in $optional; do
    if apt-cache policy "$name" | grep -q 'Candidate: [0-9]'; then set -- "$@" "$name"; fi
  done
  get "$@"
fi
# Shoal starts its own HAProxy.
case $required in *haproxy*) systemctl disable --now haproxy || true ;; esac

# Shoal comes last, because its daemon looks for Docker's group and for WireGuard when it starts.
if [ "$hasShoal" = true ]; then
  get "$deb" || { update; get "$deb"; }
  rm -rf "$cache"
fi
