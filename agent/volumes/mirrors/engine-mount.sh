#!/bin/sh
# Works on the engine's mount of a mirror: engine-mount.sh STEP [CONTAINER_ID...]. engine-mounts.ts describes the steps.
#   NAME           the volume's name
#   DATA           the mirror's data directory, on the device with the numbers DEVICE_NUMBER
#   MOUNT_POINT    the directory that the engine gives to containers. Without a mount, this is the bare directory on the host's disk.
#   NOTICE         the name of an empty file in the bare directory, so that the directory doesn't look like a new volume
#   KEPT           the folder for files from the bare directory
set -eu
step=$1
shift

fail() { echo "$1" >&2; exit 1; }
count_mounts() { findmnt -rn -o ID --mountpoint "$MOUNT_POINT" | wc -l; }
is_same_directory() { [ "$(stat -c %d:%i "$1")" = "$(stat -c %d:%i "$2")" ]; }
# A container's cgroup has its id in the path.
processes_of() { grep -ls "$1" /proc/[0-9]*/cgroup | cut -d / -f 3; }

# To remove a volume, the engine unmounts once and then deletes all that it finds. Through a second mount, it would delete the mirror's data.
step_leave_one_mount() {
  while [ "$(count_mounts)" -gt 1 ]; do umount -l "$MOUNT_POINT"; done
}

step_create() {
  mkdir -m 755 "$MOUNT_POINT"
  : >"$MOUNT_POINT/$NOTICE"
}

step_bind() {
  [ ! -L "$DATA" ] || fail "$DATA is a symbolic link: restore the volume from a backup"
  [ "$(findmnt -rn -o MAJ:MIN --target "$DATA" | tail -1)" = "$DEVICE_NUMBER" ] ||
    fail "$DATA is not on the volume's device: restart shoald, which mounts the device again"
  if [ "$(count_mounts)" = 0 ]; then
    # The engine's mount on top of a shared mount would also appear in the mirror's folder.
    mount --bind --make-private "$DATA" "$MOUNT_POINT"
    echo added
  fi
  is_same_directory "$DATA" "$MOUNT_POINT" || fail "something else is mounted on $MOUNT_POINT: unmount it"
}

# The only mount of a running container stays, because the engine takes it for its own and will remove it.
step_unbind() {
  case $(count_mounts) in
    0) ;;
    1) [ -n "$(processes_of "$1")" ] || umount -l "$MOUNT_POINT" ;;
    *) step_leave_one_mount ;;
  esac
}

# Prints the containers that have the bare directory. The fourth field of mountinfo is the mounted path within its file system.
step_find_users() {
  for id in "$@"; do
    for pid in $(processes_of "$id"); do cut -d ' ' -f 4 "/proc/$pid/mountinfo" 2>/dev/null || true; done |
      if grep -qF "/$NAME/_data"; then echo "$id"; fi
  done
}

# Runs in a mount namespace of its own, so that it reaches the bare directory while the engine's mount covers it.
step_keep_files() {
  [ -d "$MOUNT_POINT" ] || return 0
  while [ "$(count_mounts)" -gt 0 ]; do umount -l "$MOUNT_POINT"; done
  cd "$MOUNT_POINT"
  [ "$(stat -c %d .)" = "$(stat -c %d ..)" ] || fail "$MOUNT_POINT can't be unmounted"
  # An interrupted move continues into the same directory.
  moving=$KEPT/.moving
  if [ -n "$(find . -mindepth 1 -maxdepth 1 ! -name "$NOTICE" -print -quit)" ]; then
    (umask 077; mkdir -p "$moving")
    chown "$(stat -c %u:%g .)" "$moving"
    chmod "$(stat -c %a .)" "$moving"
    find . -mindepth 1 -maxdepth 1 ! -name "$NOTICE" -exec mv -t "$moving" {} +
  fi
  [ ! -d "$moving" ] || mv -T "$moving" "$KEPT/$(date -u +%Y%m%d-%H%M%S)"
  # A container may have left a link of this name.
  [ -e "$NOTICE" ] || [ -L "$NOTICE" ] || : >"$NOTICE"
}

"step_$(echo "$step" | tr - _)" "$@"
