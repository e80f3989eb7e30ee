#!/usr/bin/env bash
# Builds the root file system of the lab's Debian 13 hosts, unless it exists, and prints its path.
#   build-root.sh FOLDER
# The path has a hash of this script in it, so a change of the script builds a new root.
set -euo pipefail
folder=$(realpath -m "${1:?usage: build-root.sh FOLDER}")
root=$folder/$(sha256sum <"$0" | cut -c1-12)
# A server before Shoal is installed. apt takes the dependencies of Shoal's package from this list, because the hosts reach no mirror.
packages=(
  systemd-sysv dbus docker.io docker-cli ufw firewalld
  nftables iptables iproute2 conntrack kmod ca-certificates curl procps wireguard-tools
  # What docs/getting-started.md installs besides.
  docker-compose docker-buildx haproxy restic rsync
  # For a kernel without WireGuard.
  wireguard-go
)

find_mirror() {
  # shellcheck disable=SC2016 # apt expands it
  apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | sed -n 1p
}

mkdir -p "$folder"
exec 9>"$folder/lock"
flock 9
if [[ ! -d $root ]]; then
  [[ $(find_mirror) ]] || apt-get -qq update >&2
  mirror=$(find_mirror)
  [[ $mirror ]] || { echo "build-root.sh: the sources of apt have no Debian mirror" >&2; exit 1; }
  find "$folder" -mindepth 1 -maxdepth 1 -type d -exec rm -rf --one-file-system {} +
  apt-config dump Acquire::http Acquire::https >"$folder/apt.conf"
  # In a mount namespace of its own, so that an interrupted build leaves no mounts behind.
  unshare --mount mmdebstrap --variant=apt --include="${packages[*]}" --aptopt="$folder/apt.conf" --dpkgopt=force-unsafe-io \
    --dpkgopt='path-exclude=/usr/share/locale/*' --dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-exclude=/usr/share/doc/*' \
    trixie "$root.new" "$mirror" >"$folder/build.log" 2>&1 ||
    { echo "build-root.sh: mmdebstrap failed:" >&2; tail -20 "$folder/build.log" >&2; exit 1; }
  rm -f "$folder/apt.conf" "$root.new"/etc/{apt/apt.conf.d,dpkg/dpkg.cfg.d}/99mmdebstrap
  # Each host makes its own machine id. The firewalls are off until a test turns one on.
  rm -f "$root.new"/{etc/hostname,var/lib/dbus/machine-id}
  : >"$root.new/etc/machine-id"
  systemctl --quiet --root "$root.new" disable firewalld.service apt-daily.timer apt-daily-upgrade.timer
  mv "$root.new" "$root"
fi
echo "$root"
