#!/usr/bin/env bash
# Builds User-mode Linux from the kernel source of Debian testing, unless it is cached, and prints the program's path.
# The path has a hash of this script and of kernel.config, so a change of either builds a new kernel.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
cache=/var/cache/shoal-lab/kernel
kernel=$cache/linux-$(cat "$0" "$here/kernel.config" | sha256sum | cut -c1-12)
work=$cache/build

build() {
  "$here/../../../deploy/debian-packages.sh" "$work/package" forky '^linux-source-[0-9]'
  mkdir "$work/source"
  tar -xf "$(find "$work/package" -name 'linux-source-*.tar.xz' | sort -V | tail -1)" -C "$work/source" --strip-components 1
  cd "$work/source"
  cp "$here/kernel.config" .config
  make -s ARCH=um olddefconfig
  make -s ARCH=um -j"$(nproc)" linux
  strip -o "$kernel.new" linux
}

mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9
if [[ ! -e $kernel ]]; then
  rm -rf "$work" "$cache"/linux-*
  exec 8>&2
  trap '[[ -e $kernel ]] || { echo "build-kernel.sh failed:"; tail -20 "$cache/build.log"; } >&8' EXIT
  (build) >"$cache/build.log" 2>&1
  mv "$kernel.new" "$kernel"
  rm -rf "$work"
fi
echo "$kernel"
