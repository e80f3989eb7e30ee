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

cd /
exec 9>>"$LOCKS/$RESOURCE.flusher"
# The flusher of an earlier mount may be about to end.
flock -w 5 9

flushed=0
rounds=0
while sleep 2 && [ -e "$ext4" ]; do
  # New data has no blocks yet. An overwrite shows on the device within a second, when the journal gets the file's time.
  read -r unallocated <"$ext4/delayed_allocation_blocks"
  read_written_sectors
  # The second round is for writes during the first.
  if [ "$unallocated" != 0 ] || [ "$written" != "$flushed" ]; then rounds=2; fi
  [ "$rounds" -gt 0 ] || continue
  rounds=$((rounds - 1))
  # DRBD loses a flush that is in progress when a freeze begins. The write makes this one wait for the peer, and a peer that has just answered causes no freeze.
  { flock 8 && [ -e "$ext4" ] && { write_tick || touch -c "$FOLDER/mount"; } && sync -f "$FOLDER/mount"; } 8>>"$LOCKS/$RESOURCE.flush" || true
  read_written_sectors
  flushed=$written
done
