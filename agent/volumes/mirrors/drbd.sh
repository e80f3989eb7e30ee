#!/bin/sh
# Runs one step of a mirror: drbd.sh STEP [ARGUMENT...]. devices.ts lists the steps, and drbd-text.ts sets the variables in capitals.
# It must work with the coreutils of GNU and of uutils. The `sync FILE` of uutils waits for all file systems, also for a frozen volume.
set -eu
PATH=$PATH:/usr/sbin:/sbin
step=$1
shift

fail() { echo "$1" >&2; exit 1; }
trap '[ $? != 127 ] || fail "install the packages drbd-utils, wireguard-tools, nftables and e2fsprogs"' EXIT

# lock DESCRIPTOR NAME [SECONDS]: all programs of the step inherit the lock. A program that hangs in the kernel keeps it although it was killed, and
# although shoald has restarted. So nothing looks at the mirror or changes it while that program may still have an effect, and no others pile up.
# The locks are not in the mirror's folder, because a node must be able to report that the folder's disk has failed.
lock() {
  [ -d "$LOCKS" ] || { mkdir -p "$LOCKS"; chmod 700 "$LOCKS"; }
  eval "exec $1>>\"\$LOCKS/$2\""
  flock -w "${3:-1}" "$1" || fail "step $(cat "$LOCKS/$2") still hangs in the kernel: run \"dmesg\" on the host to see why, or reboot the host"
  echo "$step" >"$LOCKS/$2" || true
}
lock_device() { lock 7 "$RESOURCE"; }
# Steps on the file system wait while the device is frozen. They have their own lock, so that other steps can end that state.
lock_file_system() { lock 8 "$RESOURCE.mount"; }

enter_folder() {
  [ -d "$FOLDER" ] || (umask 077; mkdir -p "$FOLDER")
  cd "$FOLDER"
}

# adm COMMAND [OPTION...]
adm() {
  command=$1
  shift
  drbdadm -c "$FOLDER/config" -- "$@" "$command" "$RESOURCE"
}

load_module() {
  [ -e "$PROC_DRBD" ] || modprobe drbd
  grep -q '^version: 8.4' "$PROC_DRBD" || fail 'the kernel has another DRBD than 8.4'
}

# Reserves the space first, so that a failure leaves the file as it was.
reserve_space() {
  lacking=$((BYTES - $(stat -c '%b * %B' data) + SPARE_BYTES))
  free=$(($(stat -f -c '%a * %S' .)))
  [ "$lacking" -le "$free" ] || fail "the disk of $PWD has $((free >> 20)) MiB free, and $((lacking >> 20)) MiB are needed: free some space"
  fallocate -n -l "$BYTES" data
  fallocate -n -l "$USED_META_BYTES" meta
  truncate -s ">$BYTES" data
  truncate -s "$META_BYTES" meta
  sync -d data meta . ..
}

# Prints the file's loop device. Without discards, fstrim can't give the reserved space back.
loop_device_for() {
  loop=$(losetup -n -O NAME -j "$1" | head -1)
  if [ -z "$loop" ]; then
    loop=$(losetup -f --show "$1") || return
    losetup --direct-io=on "$loop" 2>/dev/null || true
    echo 0 >"/sys/block/${loop#/dev/}/queue/discard_max_bytes" || true
  fi
  echo "$loop"
}

remove_loop_devices() {
  for file in data meta; do losetup -n -O NAME -j "$file" | xargs -r losetup -d; done
}

# The kernel's handlers read this file too. It needs no flush, because `attach` writes it again after a reboot.
# It is overwritten in place and always fills one block, so that a full disk doesn't matter. The mirror has no connection meanwhile.
write_config() {
  data_loop=$(loop_device_for data)
  meta_loop=$(loop_device_for meta)
  text=$(printf 'global { usage-count no; disable-ip-verification; }\nresource %s {\n  device minor %s;\n  disk %s;\n  meta-disk %s;\n%s\n}\n' \
    "$RESOURCE" "$MINOR" "$data_loop" "$meta_loop" "$SETTINGS")
  printf '%-4095s\n' "$text" 1<>config
}

# Each unmount removes the mount point, and a full disk has no block for a new one. These last for four mounts without space in between.
keep_spare_directories() {
  spare=../.spare/$RESOURCE
  mkdir -p "$spare/1" "$spare/2" "$spare/3" "$spare/4" 2>/dev/null || true
}

create_mount_point() {
  for spare in "../.spare/$RESOURCE"/*; do
    [ -d mount ] || [ ! -d "$spare" ] || mv "$spare" mount
  done
  mkdir -p mount
  keep_spare_directories
}

# Runs in the directory above the folders.
remove_spare_directories() {
  rm -rf ".spare/$RESOURCE"
  [ -n "$(ls)" ] || rm -rf .spare
}

# The private key exists only in the kernel.
create_tunnel() (
  flock 9
  [ -e "/sys/class/net/$TUNNEL" ] || ip link add "$TUNNEL" type wireguard
  [ "$(wg show "$TUNNEL" public-key)" != '(none)' ] || wg genkey | wg set "$TUNNEL" listen-port "$TUNNEL_PORT" private-key /dev/stdin
  ip link set "$TUNNEL" up
) 9<..

# ufw with IPV6=no drops all IPv6, also replies and outgoing packets.
for_each_firewall_rule() {
  "$@" INPUT -i "$TUNNEL" -p tcp --dport "$LISTENING_PORT" -j ACCEPT
  "$@" INPUT -i "$TUNNEL" -p tcp --sport "$DIALED_PORT" -m conntrack --ctstate ESTABLISHED -j ACCEPT
  "$@" OUTPUT -o "$TUNNEL" -p tcp -j ACCEPT
}
add_firewall_rule() { ip6tables -w -C "$@" 2>/dev/null || ip6tables -w -I "$@" || true; }

# Keeps only the keys whose range has an address in some mirror's configuration. A replaced key has no range.
remove_former_peers() {
  wg show "$TUNNEL" allowed-ips | while IFS=':	' read -r key _ _ _ high low _; do
    # wg omits leading zeros.
    range=$(printf '%s:%04x:%04x' "$PREFIX" "0x0$high" "0x0$low")
    grep -qsF "[$range:" "${FOLDER%/*}"/*/config || wg set "$TUNNEL" peer "$key" remove
  done
}

# The rules are added again for each connection, because a restart of the host's firewall may have removed them.
# Both nodes send keepalives from the port that they send to, which stateful firewalls accept as replies.
open_tunnel_to_peer() (
  flock 9
  # Some shells need a temporary file for a here-document.
  echo "table ip6 shoal_mirrors
delete table ip6 shoal_mirrors
table ip6 shoal_mirrors {
  chain shoal_guard { type filter hook prerouting priority -300; ip6 daddr $PREFIX::/48 iifname != \"$TUNNEL\" drop; }
  chain shoal_redirect { type nat hook prerouting priority -110; iifname \"$TUNNEL\" tcp dport $DIALED_PORT dnat to :$LISTENING_PORT; }
  chain shoal_only_drbd {
    type filter hook prerouting priority -90
    iifname != \"$TUNNEL\" accept
    ct state established,related accept
    tcp dport $LISTENING_PORT accept
    drop
  }
}" | nft -f -
  for_each_firewall_rule add_firewall_rule
  ip address replace "$ADDRESS/48" dev "$TUNNEL" nodad preferred_lft 0
  wg set "$TUNNEL" peer "$PEER_KEY" endpoint "$ENDPOINT" allowed-ips "$PEER_RANGE/80" persistent-keepalive 10
  remove_former_peers
) 9<..

remove_tunnel() {
  ip link del "$TUNNEL"
  nft delete table ip6 shoal_mirrors
  for_each_firewall_rule ip6tables -w -D
}

set_fencing() { drbdsetup disk-options "$MINOR" --fencing="$1"; }

# Without the flusher's write_through, DRBD 8.4 never reports the end of a flush that completes while the primary is frozen.
# So no flush may be in progress when a freeze begins. A graceful disconnect is no way out, because it would let the primary continue without the managers.
disconnect() {
  case "$(drbdsetup role "$MINOR") $(drbdsetup dstate "$MINOR")" in
    *Primary*' UpToDate/UpToDate')
      # Writes now wait for the peer, and the flushes of earlier writes complete. The next connection removes the rule.
      (flock -s 9; nft add rule ip6 shoal_mirrors shoal_guard ip6 daddr "$ADDRESS" drop; sleep 2) 9<.. || true
      adm disconnect --force
      ;;
    'Primary/Secondary UpToDate/'*)
      # Writes don't wait for such a peer. It can't take over either, so the primary needn't freeze.
      set_fencing dont-care
      adm disconnect --force && set_fencing resource-and-stonith
      ;;
    *) adm disconnect --force ;;
  esac
}

# Undoes write_through of flusher.sh. A secondary would only be slower with it, and flushes before it takes over.
write_back() { echo 'write back' >"$WRITE_CACHE" && chattr -S data; }

step_create() {
  load_module
  rm -f data meta
  touch data meta
  # Otherwise btrfs needs new space for each overwrite. The attribute takes effect only on an empty file.
  chattr +C data meta 2>/dev/null || true
  reserve_space
  # No blocks are kept for root, and the inodes suffice for many small files. mkfs may still punch holes, so the space is reserved again.
  [ -z "$FORMAT" ] || mkfs.ext4 -q -F -m 0 -b 4096 -i "$BYTES_PER_INODE" -E nodiscard data
  drbdmeta --force "$MINOR" v08 meta flex-external create-md >/dev/null
  reserve_space
}

step_attach() {
  load_module
  write_config
  keep_spare_directories
  create_tunnel
  adm new-resource
  drbdadm -c config new-minor "$RESOURCE/0"
  adm attach
  write_back 2>/dev/null || true
}

step_connect() {
  # If `promote-alone` or `disconnect` has failed or was killed, the primary would otherwise continue when it loses this peer.
  rm -f alone
  set_fencing resource-and-stonith
  write_config
  keep_spare_directories
  open_tunnel_to_peer
  adm connect ${DISCARD:+--discard-my-data}
}

# DRBD doesn't wait until its peer has flushed a write, so the peer flushes before it says that it has all writes.
step_disconnect() {
  disconnect || [ "$(drbdsetup cstate "$MINOR")" = StandAlone ]
  sync -d data
}

step_verify() { drbdsetup verify "$MINOR" --start=0; }

step_promote() { adm primary; }

step_promote_alone() {
  write_config
  # A link needs no free inode.
  [ -e alone ] || ln config alone
  adm primary ${FORCE:+--force}
  rm alone
}

step_resume() { adm resume-io; }

# start_detached SCRIPT NAME [ARGUMENT]: only this step's process group is killed at its end. The program must not inherit the step's lock either.
start_detached() {
  # shellcheck disable=SC2016 # The inner shell expands it.
  setsid -w sh -c 'sh -c "$@" &' sh "$@" </dev/null >/dev/null 2>&1 8>&-
}

step_mount() {
  create_mount_point
  mountpoint -q mount || mount -t ext4 -o noatime,nodev,commit=1 "$DEVICE" mount
  # The peer can write the whole file system, and the engine would follow a link to a directory of this host.
  [ ! -L mount/_data ] || { umount mount; fail "the directory _data on $DEVICE is a symbolic link: restore the volume from a backup"; }
  [ -d mount/_data ] || { mkdir -m 755 mount/_data; chown "$OWNER" mount/_data; sync -f mount; }
  start_detached "$FLUSHER" flusher.sh
  start_detached "$DRBD_SCRIPT" drbd.sh guard
}

step_unmount() {
  # A flush would keep the file system busy.
  exec 6>>"$LOCKS/$RESOURCE.flush"
  flock 6
  # The engine removes its bind mount shortly after the last container has stopped.
  for _ in 1 2 3 4 5 6 7 8 9 10; do
    grep -q " $MAJOR:$MINOR /_data" /proc/self/mountinfo || break
    sleep 0.2
  done
  # The engine believes that a remaining mount still exists, and would give the next container the directory below it. Without that directory, the start fails.
  findmnt -ln -o TARGET --source "$DEVICE" | grep '/_data$' | grep -vF "${FOLDER##*/}/mount" | while read -r mount_point; do
    umount "$mount_point" || continue
    mountpoint -q "$mount_point" || { rm -f "$mount_point/$NOTICE" && rmdir "$mount_point"; } 2>/dev/null || true
  done
  umount -A "$DEVICE"
  # Removing the mount point also unmounts it in containers that mount a directory above it.
  rmdir mount
}

step_abort() {
  adm disconnect --force 2>/dev/null || true
  adm detach --force
  adm resume-io
}

step_demote() {
  rmdir mount 2>/dev/null || true
  adm secondary
  write_back 2>/dev/null || true
}

step_down() {
  disconnect 2>/dev/null || true
  drbdsetup down "$RESOURCE"
  remove_loop_devices
}

step_grow_file() {
  reserve_space
  losetup -c "$(losetup -n -O NAME -j data)"
}

step_grow_device() { adm resize "$RESIZE"; }

step_grow_file_system() {
  # The first `mount` may have been killed after the kernel had mounted the file system. Or someone has unmounted it, and only the engine's mount is left.
  step_mount
  resize2fs "$DEVICE"
}

step_delete() {
  remove_loop_devices
  rm -f data meta config config.new alone "/var/lib/drbd/drbd-minor-$MINOR".*
  rmdir mount 2>/dev/null || true
  ip address del "$ADDRESS/48" dev "$TUNNEL" 2>/dev/null || true
  cd ..
  rmdir "$FOLDER"
  remove_spare_directories
  rm -f "$LOCKS/$RESOURCE"*
  if rmdir "$PWD" 2>/dev/null; then remove_tunnel || true; else (flock 9; remove_former_peers) 9<. || true; fi
}

step_look() {
  events=$(drbdsetup events2 --now --statistics "$RESOURCE")
  echo "$events"
  echo "key $(wg show "$TUNNEL" public-key 2>/dev/null)"
  case $events in
    *' connection:Connected '* | *' disk:Diskless '*) ;;
    # The file is overwritten in place, so it can be read without replaying the journal. Its text comes from the peer.
    *) echo "tick $(debugfs -c -R 'cat /tick' "$FOLDER/data" 2>/dev/null | head -c 15 | tr -cd 0-9)" ;;
  esac
}

# Prints the name of the folder's file system if it needs new space to overwrite the data. Not every `stat` knows these names.
step_check_reservation() {
  case $(stat -f -c %t "$FOLDER") in
    9123683e) lsattr "$FOLDER/data" | grep -q '^[^ ]*C' || echo btrfs ;;
    2fc12fc1) echo ZFS ;;
    ca451a4e) echo bcachefs ;;
  esac
}

# A container's cgroup has its id in the path.
processes_of() {
  for id in "$@"; do grep -ls "$id" /proc/[0-9]*/cgroup || true; done | cut -d / -f 3
}

# Prints the containers that mount the volume, without asking the engine. A container that mounts a directory above the engine's own mount, as monitoring
# programs do, sees the data below NAME/_data, and doesn't count.
find_users() {
  grep -sH " $MAJOR:$MINOR /_data" /proc/[0-9]*/mountinfo | grep -vF "/$NAME/_data " | cut -d / -f 3 | sed 's|.*|/proc/&/cgroup|' |
    xargs -r sed -nE 's/.*([0-9a-f]{64}).*/\1/p' 2>/dev/null | sort -u |
    while read -r id; do grep -q "$id" /proc/self/cgroup || echo "$id"; done
}

# Like the engine, this signals only a container's first processes, which end the others in order.
step_terminate() {
  # shellcheck disable=SC2046 # Each id is an argument.
  set -- $(find_users)
  pids=$(processes_of "$@")
  for pid in $pids; do
    parent=$(sed -n 's/^PPid:\s*//p' "/proc/$pid/status" 2>/dev/null) || continue
    echo "$pids" | grep -qx "$parent" || kill "$pid" 2>/dev/null || true
  done
  end=$(($(date +%s) + GRACE_SECONDS))
  while [ -n "$(processes_of "$@")" ] && [ "$(date +%s)" -lt "$end" ]; do sleep 0.3; done
}

# The second round finds processes that were being forked.
step_kill() {
  # shellcheck disable=SC2046 # Each id is an argument.
  set -- "$@" $(find_users)
  for _ in 1 2; do
    for pid in $(processes_of "$@"); do kill -9 "$pid" 2>/dev/null || true; done
  done
}

is_frozen() { grep -q "^ *$MINOR: cs:.* s[^ ]*$" "$PROC_DRBD"; }

# Prints a file for each network namespace of these containers, except the host's.
namespaces_of() {
  processes_of "$@" | sort -n | sed 's|.*|/proc/&/ns/net|' | xargs -r stat -L -c '%i %n' 2>/dev/null |
    grep -v "^$(stat -L -c %i /proc/self/ns/net) " | sort -s -u -k 1,1 | cut -d ' ' -f 2
}

# nft_in_containers COMMANDS CONTAINER_ID...: tries again if it fails, because the process that named a namespace may have ended.
nft_in_containers() {
  commands=$1
  shift
  for _ in 1 2 3; do
    if namespaces_of "$@" | xargs -r -I FILE nsenter --net=FILE nft "$commands"; then break; fi
  done
}

# Prints the processes of these containers that are in the host's network, where a rule would cut off the host too.
processes_in_host_network() {
  processes_of "$@" | sed 's|.*|/proc/&/ns/net|' | xargs -r stat -L -c '%i %n' 2>/dev/null |
    grep "^$(stat -L -c %i /proc/self/ns/net) " | cut -d / -f 3
}

block_users() {
  table="inet shoal_frozen_$MINOR"
  find_users >"$LOCKS/$RESOURCE.blocked"
  # shellcheck disable=SC2046 # Each id is an argument.
  nft_in_containers "table $table { chain shoal_output { type filter hook output priority 0; oif != lo drop; }; }" $(cat "$LOCKS/$RESOURCE.blocked")
  # The cgroup's freezer belongs to the pauses of backups. The second round finds processes that were being forked.
  for _ in 1 2; do
    # shellcheck disable=SC2046 # Each id is an argument.
    processes_in_host_network $(cat "$LOCKS/$RESOURCE.blocked") | xargs -r kill -STOP 2>/dev/null || true
  done
}

# Guards take turns, so that the last of a container's volumes lets it continue.
unblock_users() (
  flock 5
  table="inet shoal_frozen_$MINOR"
  # shellcheck disable=SC2046 # Each id is an argument.
  nft_in_containers "add table $table; delete table $table" $(cat "$LOCKS/$RESOURCE.blocked")
  while read -r id; do
    [ "$(cat "$LOCKS"/*.blocked | grep -c "$id")" -gt 1 ] || processes_in_host_network "$id" | xargs -r kill -CONT 2>/dev/null || true
  done <"$LOCKS/$RESOURCE.blocked"
  rm -f "$LOCKS/$RESOURCE.blocked"
) 5<"$LOCKS"

block_users_while_frozen() {
  sleep "$FROZEN_SECONDS"
  is_frozen || return 0
  block_users
  while is_frozen; do sleep 0.3; done
  unblock_users
}

# A frozen primary can't know whether its peer has taken over, and its programs would still answer with old data from their caches.
# So their containers send no packets meanwhile, or are stopped if they use the host's network.
# This step outlives shoald, whose silence may be the reason for a failover, and ends with the device.
step_guard() {
  cd /
  # An earlier guard may have been killed.
  [ ! -e "$LOCKS/$RESOURCE.blocked" ] || is_frozen || unblock_users
  drbdsetup events2 "$RESOURCE" | {
    while read -r event; do
      case $event in
        'destroy resource '*) break ;;
        *' suspended:no'*) ;;
        *' suspended:'*) block_users_while_frozen || true ;;
      esac
    done
    # drbdsetup would notice the closed pipe only at its next event.
    kill 0
  }
}

case $step in
  check-reservation) ;;
  guard) lock 7 "$RESOURCE.guard" 5 ;;
  kill | terminate) lock 7 "$RESOURCE.kill" 10 ;;
  look) lock_device ;;
  mount | unmount | grow-file-system) lock_file_system; enter_folder ;;
  demote | down | delete) lock_device; lock_file_system; enter_folder ;;
  *) lock_device; enter_folder ;;
esac
"step_$(echo "$step" | tr - _)" "$@"
