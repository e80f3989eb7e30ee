#!/bin/sh
# Flushes a mirror's file system every 2 s while it is written, because Linux keeps the writes of programs that don't call fsync for 30 s.
# drbd.sh starts it with its own variables. It outlives shoald, as the containers do, and ends after the unmount.
set -eu
ext4=/sys/fs/ext4/${DEVICE##*/}
read_written_sectors() { read -r _ _ _ _ _ _ written _ <"/sys/block/${DEVICE##*/}/stat"; }

# The counter is replicated with the data, so it shows how old a copy is. The peer may have put anything there, also a link to a file of this host.
write_tick() {
  file=$FOLDER/mount/tick
  tick=0
  [ ! -L "$file" ] || return 1
  if [ -e "$file" ]; then [ -f "$file" ] && read -r tick <"$file" || tick=0; fi
  case $tick in '' | 0?* | *[!0-9]* | ???????????????*) tick=0 ;; esac
  printf '%-15s\n' $((tick + 1)) 1<>"$file"
}

# DRBD loses a flush that completes during a freeze. With `write through`, the block layer completes flushes before they reach DRBD.
# That is safe only while the attribute S makes each write of the file durable. The second flush is for the writes that were in progress during the first.
write_through() {
  chattr +S "$FOLDER/data" && sync -d "$FOLDER/data" && echo 'write through' >"$WRITE_CACHE" && sync -d "$FOLDER/data"
}

# Loop devices ignore the attribute before Linux 6.0. Not every file system obeys it.
can_write_through() {
  case $(stat -f -c %t "$FOLDER") in ef53 | 58465342) [ "$(uname -r | cut -d . -f 1)" -ge 6 ] ;; *) false ;; esac
}

# while_mounted COMMAND...: the lock keeps the step `unmount` waiting.
while_mounted() { { flock 8 && [ -e "$ext4" ] && "$@"; } 8>>"$LOCKS/$RESOURCE.flush" || true; }

# The write makes this flush wait for the peer, and a peer that has just answered causes no freeze.
flush() { { write_tick || touch -c "$FOLDER/mount"; } && sync -f "$FOLDER/mount"; }

cd /
exec 9>>"$LOCKS/$RESOURCE.flusher"
# The flusher of an earlier mount may be about to end.
flock -w 5 9

flushed=0
rounds=0
can_write_through || WRITE_CACHE=
while sleep 2 && [ -e "$ext4" ]; do
  # DRBD resets the setting at each connection.
  if [ -n "$WRITE_CACHE" ] && read -r cache <"$WRITE_CACHE" && [ "$cache" != 'write through' ]; then while_mounted write_through; fi
  # New data has no blocks yet. An overwrite shows on the device within a second, when the journal gets the file's time.
  read -r unallocated <"$ext4/delayed_allocation_blocks"
  read_written_sectors
  # The second round is for writes during the first.
  if [ "$unallocated" != 0 ] || [ "$written" != "$flushed" ]; then rounds=2; fi
  [ "$rounds" -gt 0 ] || continue
  rounds=$((rounds - 1))
  while_mounted flush
  read_written_sectors
  flushed=$written
done
