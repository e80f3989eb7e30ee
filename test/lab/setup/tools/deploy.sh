#!/bin/sh
# A deploy script as people keep it on a manager. It builds an image that no registry has, and deploys it with the plain docker command.
set -e
printf 'FROM base:1\nRUN echo %s >/www/index.html\n' "$1" | docker build --quiet -t app -
docker stack deploy --detach --resolve-image never -c /mnt/tools/stack.yml shop
docker service update --quiet --force --no-resolve-image shop_app
