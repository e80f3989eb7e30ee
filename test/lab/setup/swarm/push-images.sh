#!/bin/bash
# Runs on the Swarm's first manager, and pushes the stack's images to the private registry.
set -euo pipefail
registry=registry:5000
cd "$(mktemp -d)"

install -D /mnt/busybox busybox/bin/busybox
busybox/bin/busybox --install busybox/bin
mkdir busybox/www
echo shop >busybox/www/index.html
install -D /mnt/busybox no-shell/sleep
# Traefik loads no library, but still needs the dynamic loader to start.
mkdir loader
cp -L --parents /lib*/ld-linux-* loader

for name in busybox no-shell loader; do tar -C $name -c . | docker import - $registry/$name:lab; done
docker load -i /mnt/postgres.tar
docker tag postgres:lab $registry/postgres:lab
for name in busybox no-shell loader postgres; do docker push -q $registry/$name:lab; done
rm -r "$PWD"
