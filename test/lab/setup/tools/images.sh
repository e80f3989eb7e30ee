#!/bin/bash
# Imports an image with busybox, the dynamic loader that Traefik needs, and a page with the image's name.
set -euo pipefail
cd "$(mktemp -d)"
install -D /mnt/busybox bin/busybox
bin/busybox --install bin
cp -L --parents /lib*/ld-linux-* .
install /mnt/tools/get.sh bin/get
mkdir www
echo "$1" >www/index.html
tar -c . | docker import - "$1"
rm -r "$PWD"
