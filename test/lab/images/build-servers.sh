#!/usr/bin/env bash
# shellcheck disable=SC2154,SC2034 # build.sh sets and reads these variables.
# build-servers.sh NAME - makes a docker-archive with the tag NAME:lab for mariadb, rabbitmq, python or postgres-18, with the functions of build.sh.
# It prints the path of the result. Results are kept until this file or build.sh changes.
set -euo pipefail
server=${1:?usage: build-servers.sh NAME}

# Adds the user $1 with the home directory $2, and an entrypoint from standard input.
add_entrypoint() {
  add_programs /usr/bin/setpriv
  mkdir -p "$root$2"
  echo "$1:x:999:999::$2:/bin/sh" >>"$root/etc/passwd"
  echo "$1:x:999:" >>"$root/etc/group"
  install /dev/stdin "$root/usr/local/bin/docker-entrypoint.sh"
}

server_mariadb() {
  unpack mariadb-{server,client}{,-core}
  local programs=(usr/sbin/mariadbd usr/bin/{mariadb,mariadb-admin,mariadb-dump,my_print_defaults})
  (cd "$packages" && cp -r --parents "${programs[@]}" usr/bin/mariadb-install-db usr/share/mysql "$root")
  add_libraries "${programs[@]/#/$root/}"
  mkdir -p "$root"/{etc/mysql,docker-entrypoint-initdb.d}
  printf '%s\n' '[mariadbd]' skip-name-resolve innodb-log-file-size=8M >"$root/etc/mysql/my.cnf"
  add_entrypoint mysql /var/lib/mysql <<'SCRIPT'
#!/bin/sh
# As in the official image, the first start imports /docker-entrypoint-initdb.d into a server without a TCP port.
# Later starts skip the import, even if it was interrupted.
set -e
[ "$1" = mariadbd ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
  mkdir -p /run/mysqld
  chown mysql:mysql /var/lib/mysql /run/mysqld
  exec /usr/local/bin/setpriv --reuid 999 --regid 999 --clear-groups "$0" "$@"
fi
if [ ! -d /var/lib/mysql/mysql ]; then
  mariadb-install-db --datadir=/var/lib/mysql --auth-root-authentication-method=normal --skip-test-db --skip-name-resolve --force
  "$@" --skip-networking &
  until mariadb -uroot -e 'do 1' 2>/dev/null; do kill -0 $!; sleep 0.2; done
  mariadb -uroot <<SQL
create database $MARIADB_DATABASE;
grant all on $MARIADB_DATABASE.* to '$MARIADB_USER'@'%' identified by '$MARIADB_PASSWORD';
set password = password('$MARIADB_ROOT_PASSWORD');
SQL
  for file in /docker-entrypoint-initdb.d/*.sql; do
    [ -e "$file" ] || continue
    echo "running $file"
    mariadb -uroot -p"$MARIADB_ROOT_PASSWORD" "$MARIADB_DATABASE" <"$file"
  done
  kill $!
  wait $!
fi
exec "$@"
SCRIPT
  config='"Entrypoint":["docker-entrypoint.sh"],"Cmd":["mariadbd"],"Volumes":{"/var/lib/mysql":{}},"ExposedPorts":{"3306/tcp":{}}'
}

server_rabbitmq() {
  # Names Erlang's packages, because unpack leaves out the dependencies that this machine has.
  unpack rabbitmq-server amqp-tools \
    erlang-{asn1,base,crypto,eldap,inets,mnesia,os-mon,parsetools,public-key,runtime-tools,ssl,syntax-tools,tools,xmerl}
  (cd "$packages" && cp -a --parents usr/lib/{erlang,rabbitmq} "$root")
  add_libraries "$root"/usr/lib/erlang/{erts-*/bin/{beam.smp,epmd,erlexec,erl_child_setup,inet_gethost},lib/crypto-*/priv/lib/crypto.so}
  add_programs "$packages"/usr/bin/amqp-{declare-queue,publish,get}
  ln -s /usr/lib/erlang/bin/{erl,escript} "$root/usr/local/bin/"
  ln -s /usr/lib/rabbitmq/bin/rabbitmq-{server,env,defaults} "$root/usr/local/bin/"
  mkdir -p "$root"/{etc/rabbitmq,var/log/rabbitmq}
  echo 'loopback_users.guest = false' >"$root/etc/rabbitmq/rabbitmq.conf"
  add_entrypoint rabbitmq /var/lib/rabbitmq <<'SCRIPT'
#!/bin/sh
# As in the official image, the server runs as the user rabbitmq, and names itself and its data directory after the host.
set -e
[ "$1" = rabbitmq-server ] || exec "$@"
chown rabbitmq:rabbitmq /var/lib/rabbitmq /var/log/rabbitmq
exec /usr/local/bin/setpriv --reuid 999 --regid 999 --clear-groups "$@"
SCRIPT
  environment=',"HOME=/var/lib/rabbitmq","RABBITMQ_LOGS=-","LANG=C.UTF-8"'
  config='"Entrypoint":["docker-entrypoint.sh"],"Cmd":["rabbitmq-server"],"Volumes":{"/var/lib/rabbitmq":{}},"ExposedPorts":{"5672/tcp":{}}'
}

server_python() {
  # Names the libraries' dependencies for the same reason.
  unpack python3.11-minimal libpython3.11-{minimal,stdlib} \
    python3-{alembic,mako,markupsafe,sqlalchemy,psycopg2,redis,tornado,async-timeout,deprecated,packaging,typing-extensions,wrapt}
  (cd "$packages" && cp -a --parents usr/bin/python3.11 usr/lib/python3{,.11} "$root")
  ln -s python3.11 "$root/usr/bin/python3"
  add_libraries "$root"/usr/{bin/python3.11,lib/python3.11/lib-dynload/_{ssl,hashlib}.*.so,lib/python3/dist-packages/psycopg2/*.so}
  # Debian compiles modules when it installs them. The archive resets the files' times, so the compiled files must not depend on those.
  chroot "$root" /usr/bin/python3 -m compileall -q --invalidation-mode unchecked-hash -x /test/ /usr/lib/python3{,.11}
  config='"Cmd":["python3"]'
}

# Replaces the programs of Debian's PostgreSQL image with conda-forge's. They keep their path, because they look for time zones there.
server_postgres-18() {
  local prefix program
  prefix=$(readlink -f "$here/../../../node_modules/.cache/shoal-conda-postgres")
  image_postgres
  rm -r "$root"/usr/{lib,share}/postgresql
  for program in "$prefix"/bin/{postgres,initdb,pg_ctl,psql,pg_isready,pg_dump,pg_dumpall,pgbench}; do
    install -D "$program" "$root$program"
    ln -sf "$program" "$root/usr/local/bin/"
    add_libraries "$program"
  done
  cp -r --parents "$prefix"/lib/{plpgsql,dict_snowball}.so "$prefix"/share/{*.*,extension,timezonesets,tsearch_data,zoneinfo} "$root"
  # The official image has had these paths since version 18.
  environment=',"PGDATA=/var/lib/postgresql/18/docker","PGUSER=postgres"'
  config+=',"Volumes":{"/var/lib/postgresql":{}}'
}

# build.sh caches a result under its argument, so the argument includes this file's hash. It tags the image with $name.
key=$server-$(sha256sum <"$0" | cut -c1-12)
eval "image_$key() { name=\$server; server_$server; }"
# shellcheck source=build.sh
source "$(dirname "$0")/build.sh" "$key"
