#!/bin/bash
# Runs on the Swarm's manager, and creates what tools and scripts leave in a grown Swarm.
set -euo pipefail
worker=$(docker node inspect -f '{{.ID}}' h2)
create() { docker service create -d --quiet --stop-signal KILL --endpoint-mode dnsrr "$@"; }

docker network create -d overlay --attachable --subnet 10.20.5.0/24 public
echo secret | docker secret create key -
echo config | docker config create settings -

# Only the worker has this image.
create --name site --network public --no-resolve-image --constraint "node.id == $worker" --mount src=site,dst=/data \
  --secret key --config settings --env DOCKER_GWBRIDGE_IP=172.18.0.1 \
  --label traefik.enable=true --label 'traefik.http.routers.site.rule=Host(`site.lab.test`)' \
  --label traefik.http.services.site.loadbalancer.server.port=80 site:1 httpd -f -h /www

# Only the Swarm knows the login for this image.
create --name private --with-registry-auth --constraint node.role==manager registry:5000/private:1 sleep 1d
docker logout registry:5000

create --name panel --no-resolve-image --constraint node.role==manager \
  --mount type=bind,src=//var/run/docker.sock,dst=/var/run/docker.sock base:1 sleep 1d
create --name attempts --no-resolve-image --constraint node.role==manager --restart-max-attempts 1 base:1 sleep 1d
create --name billing --no-resolve-image --constraint node.role==manager --restart-condition none base:1 sleep 1d
/mnt/tools/deploy.sh first

docker run -d --name traefik --restart always --network public -p 80:80 \
  -v /mnt/traefik:/traefik:ro -v /var/run/docker.sock:/var/run/docker.sock:ro base:1 /traefik \
  --entrypoints.web.address=:80 --providers.swarm.exposedbydefault=false --providers.swarm.refreshseconds=1 \
  --global.checknewversion=false --global.sendanonymoususage=false
docker create --name stopped --network "$(docker network inspect -f '{{.Id}}' public)" base:1 get site
