#!/bin/sh
# Adds a user to the group that shoald.socket gives the API's socket. Unlike usermod, gpasswd also accepts the users of a directory service.
set -e
user=$1 group=docker
getent group docker >/dev/null || { group=shoal; groupadd -f shoal; }
chgrp $group /run/shoal/shoal.sock
gpasswd --add "$user" $group
