#!/usr/bin/env bash
# build.sh NAME - makes real programs for the lab out of Debian's packages, without installing them and without a registry.
#   postgres, sqlite, nginx, redis, glibc-client, musl-client   a docker-archive with the tag NAME:lab
#   registry                                                    a directory with docker-registry and htpasswd
#   ssh-server                                                  a directory with sshd
# It prints the path of the result. Results are kept in /var/cache/shoal-lab until this file or resolve.c changes.
set -euo pipefail
name=${1:?usage: build.sh NAME}
here=$(dirname "$(readlink -f "$0")")
cache=/var/cache/shoal-lab/$(cat "$here/build.sh" "$here/resolve.c" | sha256sum | cut -c1-12)
declare -A programs=([registry]='docker-registry apache2-utils' [ssh-server]=openssh-server)
if [[ ${programs[$name]:-} ]]; then result=$cache/$name; else result=$cache/$name.tar; fi
multiarch=$(uname -m)-linux

# Unpacks these packages, and those of their dependencies that this machine lacks, into $packages.
unpack() {
  local deb download=(apt-get -qq install -y --download-only --reinstall --no-install-recommends
    -o Debug::NoLocking=1 -o APT::Sandbox::User=root -o Dir::Cache::archives="$work/debs" "$@")
  mkdir -p "$work/debs/partial"
  "${download[@]}" || { apt-get -qq update && "${download[@]}"; }
  for deb in "$work"/debs/*.deb; do dpkg-deb -x "$deb" "$packages"; done
}

# Copies the shared libraries that these files need into the image.
add_libraries() {
  local needed library
  needed=$(LD_LIBRARY_PATH=$packages/usr/lib/$multiarch-gnu:$packages/lib/$multiarch-gnu ldd "$@")
  if grep 'not found' <<<"$needed"; then exit 1; fi
  for library in $(awk '$2 == "=>" { print $3 } $1 ~ /^\/.*[^:]$/ { print $1 }' <<<"$needed" | sort -u); do
    install -D "$library" "$root${library#"$packages"}"
  done
}

add_programs() {
  install -D -t "$root/usr/local/bin" "$@"
  add_libraries "$@"
}

add_busybox() {
  mkdir -p "$root"/{bin,etc,root,run,tmp,usr/local/bin,var}
  chmod 1777 "$root/tmp"
  ln -s ../run "$root/var/run"
  cp -L /bin/busybox "$root/bin/busybox"
  /bin/busybox --list | ROOT=$root perl -ne 'chomp; symlink "busybox", "$ENV{ROOT}/bin/$_" if $_ ne "busybox"'
  printf '%s\n' root:x:0:0:root:/root:/bin/sh nobody:x:65534:65534:nobody:/:/bin/false >"$root/etc/passwd"
  printf '%s\n' root:x:0: nogroup:x:65534: >"$root/etc/group"
  echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
}

# Each of these functions fills $root, and sets $config to the fields of the image's configuration.
image_postgres() {
  unpack postgresql-15 postgresql-client-15
  local home=usr/lib/postgresql/15 program
  for program in postgres initdb pg_ctl psql pg_isready pg_dump pg_dumpall pgbench; do
    install -D "$packages/$home/bin/$program" "$root/$home/bin/$program"
    ln -s "/$home/bin/$program" "$root/usr/local/bin/"
  done
  rm -r "$packages/$home"/lib/{bitcode,llvmjit*} "$packages/usr/share/postgresql/15/man"
  (cd "$packages" && cp -r --parents "$home/lib" usr/share/postgresql "$root")
  add_libraries "$root/$home"/bin/*
  add_programs /usr/bin/setpriv
  install -D -t "$root/usr/share/zoneinfo" /usr/share/zoneinfo/UTC
  echo postgres:x:999:999::/var/lib/postgresql:/bin/sh >>"$root/etc/passwd"
  echo postgres:x:999: >>"$root/etc/group"
  install /dev/stdin "$root/usr/local/bin/docker-entrypoint.sh" <<'SCRIPT'
#!/bin/sh
# As in the official image, the server runs as the user postgres and as process 1. It trusts every client.
set -e
[ "$1" = postgres ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
  mkdir -p "$PGDATA" /run/postgresql
  chown postgres:postgres "$PGDATA" /run/postgresql
  chmod 700 "$PGDATA"
  exec /usr/local/bin/setpriv --reuid 999 --regid 999 --clear-groups "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
  initdb --auth trust --no-locale --encoding UTF8 --no-sync
  echo 'host all all all trust' >>"$PGDATA/pg_hba.conf"
  printf '%s\n' "listen_addresses = '*'" 'jit = off' >>"$PGDATA/postgresql.conf"
fi
exec "$@"
SCRIPT
  environment=',"PGDATA=/var/lib/postgresql/data","PGUSER=postgres"'
  config='"Entrypoint":["docker-entrypoint.sh"],"Cmd":["postgres"],"StopSignal":"SIGINT","ExposedPorts":{"5432/tcp":{}}'
}

image_sqlite() {
  unpack sqlite3
  add_programs "$packages/usr/bin/sqlite3"
  config='"Cmd":["sh"]'
}

image_nginx() {
  unpack nginx
  add_programs "$packages/usr/sbin/nginx"
  mkdir -p "$root"/{etc/nginx/conf.d,var/lib/nginx,var/log/nginx}
  cat >"$root/etc/nginx/nginx.conf" <<'CONF'
user nobody nogroup;
error_log stderr notice;
events {}
http {
  access_log /dev/stdout;
  include /etc/nginx/conf.d/*.conf;
}
CONF
  echo 'server { listen 80; location / { return 200 "$hostname\n"; } }' >"$root/etc/nginx/conf.d/default.conf"
  config='"Cmd":["nginx","-g","daemon off;"],"StopSignal":"SIGQUIT","ExposedPorts":{"80/tcp":{}}'
}

image_redis() {
  unpack redis-server redis-tools
  add_programs "$packages"/usr/bin/redis-{server,cli}
  mkdir "$root/data"
  config='"Cmd":["redis-server","--protected-mode","no","--appendonly","yes"],"WorkingDir":"/data","ExposedPorts":{"6379/tcp":{}}'
}

image_glibc-client() {
  unpack knot-dnsutils
  gcc -O2 -o "$work/resolve" "$here/resolve.c"
  add_programs "$work/resolve" "$packages/usr/bin/kdig"
  config='"Cmd":["sh"]'
}

image_musl-client() {
  unpack musl-dev
  local lib=$packages/usr/lib/$multiarch-musl
  gcc -O2 -static -nostdinc -nostdlib -isystem "$packages/usr/include/$multiarch-musl" -o "$root/usr/local/bin/resolve" \
    "$lib"/{crt1,crti}.o "$here/resolve.c" "$lib/libc.a" -lgcc "$lib/crtn.o"
  config='"Cmd":["sh"]'
}

write_archive() {
  local layer
  tar --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -C "$root" -cf "$work/layer.tar" .
  layer=$(sha256sum <"$work/layer.tar" | cut -d' ' -f1)
  cat >"$work/config.json" <<JSON
{"architecture":"$(dpkg --print-architecture)","os":"linux","created":"2024-01-01T00:00:00Z",
 "config":{"Env":["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"${environment:-}],$config},
 "rootfs":{"type":"layers","diff_ids":["sha256:$layer"]},"history":[{"created":"2024-01-01T00:00:00Z","created_by":"lab image"}]}
JSON
  echo "[{\"Config\":\"config.json\",\"RepoTags\":[\"$name:lab\"],\"Layers\":[\"layer.tar\"]}]" >"$work/manifest.json"
  tar -C "$work" -cf "$work/result" manifest.json config.json layer.tar
}

mkdir -p "$cache"
# A second caller waits here, and then finds the result.
exec 9>"$cache/$name.lock"
flock 9
if [[ ! -e $result ]]; then
  work=$cache/$name.work packages=$cache/$name.work/packages root=$cache/$name.work/root
  rm -rf "$work"
  trap 'rm -rf "$work"' EXIT
  mkdir -p "$packages" "$root"
  # shellcheck disable=SC2086
  if [[ ${programs[$name]:-} ]]; then unpack ${programs[$name]}; mv "$packages" "$work/result"
  else add_busybox; "image_$name"; write_archive; fi >&2
  mv "$work/result" "$result"
fi
echo "$result"
