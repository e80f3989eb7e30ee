#!/bin/sh
# record.sh NAME [FLAG...] - builds a small image with the engine of DOCKER_HOST, and keeps what "docker image inspect" and
# "docker save" print in NAME.json and NAME.tar.gz. The flags are for "docker build". The files here were made with:
#   classic-20      Docker 20.10.24
#   classic-28      Docker 28.5.2
#   containerd-28   Docker 28.5.2 with the containerd store: --platform linux/amd64,linux/arm64 --provenance=true
#   zstd-28         the same engine: --provenance=false --output type=image,compression=zstd,force-compression=true,oci-mediatypes=true
set -eu
result=$(dirname "$(readlink -f "$0")")/$1
shift
cd "$(mktemp -d)"
seq 2000 >base
echo twice >twice
echo top >'{top'
printf '%s\n' 'FROM scratch' 'COPY base /' 'COPY twice /' 'COPY twice /' 'COPY twice /' 'COPY {top /' 'CMD ["/a", "<&>"]' >Dockerfile
docker build --quiet --tag app:1 "$@" .
docker image inspect app:1 >"$result.json"
docker save app:1 | gzip -9 >"$result.tar.gz"
rm -r "$PWD"
