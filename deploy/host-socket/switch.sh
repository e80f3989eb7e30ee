#!/bin/sh
# Gives /var/run/docker.sock to shoal-relay ("cluster"), or back to the engine ("engine"). The engine keeps running, and a second run
# completes an interrupted one.
set -e
usual=/run/docker.sock
moved=/run/docker-engine.sock
drop_in=/etc/systemd/system/docker.socket.d/shoal.conf
unset DOCKER_CONTEXT

# A container keeps the socket that it has mounted at its start. shoald chooses the socket of tasks.
restart_containers() {
  systemctl -q is-active docker.service || return 0
  export DOCKER_HOST="unix://$1"
  format='{{.Name}} {{index .Config.Labels "com.docker.swarm.task.id"}}:{{range .Mounts}} {{.Source}}{{end}} '
  docker ps -q | xargs -r docker inspect -f "$format" |
    sed -nE 's#^/([^ ]+) :.* /+(var/)?run/docker[.]sock .*#\1#p' |
    while read -r name; do
      echo "restarting container $name, which mounts the Docker socket"
      docker restart "$name" >/dev/null || true
    done
}

case $1 in
  cluster)
    # systemd keeps a running socket unit whose new path leads to the same file.
    [ -e $drop_in ] || ln -f $usual $moved
    mkdir -p "${drop_in%/*}"
    cat >$drop_in.new <<END
# Shoal serves $usual. To change that, run: $0 engine
[Unit]
Wants=shoal-relay.socket

[Socket]
ListenStream=
ListenStream=$moved
END
    sync $drop_in.new
    mv $drop_in.new $drop_in
    systemctl daemon-reload
    systemctl -q is-active shoal-relay.socket && exit
    systemctl start shoal-relay.socket
    restart_containers $moved
    ;;
  engine)
    [ -e $drop_in ] || [ -e $moved ] || exit 0
    if [ -d /run/systemd/system ]; then
      systemctl stop shoal-relay.socket shoal-relay.service
      [ ! -e $moved ] || ln -f $moved $usual
    fi
    rm -f $drop_in
    rmdir "${drop_in%/*}" 2>/dev/null || true
    [ -d /run/systemd/system ] || exit 0
    systemctl daemon-reload
    rm -f $moved
    restart_containers $usual
    ;;
  *)
    echo "usage: $0 cluster|engine" >&2
    exit 2
    ;;
esac
