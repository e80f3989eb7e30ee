/** The images of the project. A store is a small HTTP server in front of its rows, and the service `web` passes each request on to a store. */

/**
 * On shutdown, a store overwrites the end of the file `tail` with zeros. During a move, this happens between two rsync passes. rsync before 3.3.0 skips
 * such zeros when it writes sparse files in place.
 */
const serve = `#!/bin/sh
cd /data
[ ! -e stopped ] || [ "$(tail -c 8192 tail | tr -d '\\0' | wc -c)" = 0 ] || touch damaged
rm -f stopped
head -c 65536 /dev/zero | tr '\\0' x >tail
stop() {
  killall httpd
  [ -z "$PGDATA" ] || { kill -INT $server; wait $server; }
  dd if=/dev/zero of=tail bs=8192 seek=7 count=1 conv=notrunc && touch stopped
  exit 0
}
trap stop TERM INT
httpd -h /www
if [ -n "$PGDATA" ]; then chmod 755 .; docker-entrypoint.sh postgres & else sleep 1000000 & fi
server=$!
wait $server
`;

/**
 * With a query string, this script adds that row and prints the number of rows. Otherwise it prints the store's state and all rows.
 * The rows are in PostgreSQL, in the text file $FILE, or in SQLite. With $COPY, a row counts only if that text file has it too.
 */
const rows = `#!/bin/sh
sql() {
  set -- "create table if not exists rows (n bigint); $1"
  if [ -n "$PGDATA" ]; then psql -h 127.0.0.1 -qAtc "$1"; else sqlite3 -cmd '.timeout 5000' /data/rows.db "$1"; fi
}
add() {
  [ -z "$COPY" ] || echo "copy $1" >>"$COPY" || return
  if [ -n "$FILE" ]; then echo "$1" >>"$FILE" && wc -l <"$FILE"; else sql "insert into rows values ($1); select count(*) from rows"; fi
}
list() {
  if [ -n "$FILE" ]; then cat "$FILE"
  elif [ -n "$COPY" ]; then all=$(sql 'select n from rows') && { echo "$all" | sed 's/^/copy /' | grep -Fxf "$COPY" | cut -c6-; }
  else sql 'select n from rows'; fi
}
state() {
  for path in $IN_MEMORY; do grep -q " $path tmpfs " /proc/mounts || { echo "$path is on a disk"; return; }; done
  if [ -e /data/damaged ]; then echo 'the last 8 kB of a file are no longer zeros'; else echo intact; fi
}
printf 'Content-Type: text/plain\\r\\n\\r\\n'
if [ -n "$QUERY_STRING" ]; then
  add "$QUERY_STRING" && echo done
else
  echo "release $(cat /release), setting $SETTING"
  state
  list && echo done
fi
`;

/** Prints the rows in the export of a volume on standard input, which has a store's files or its dump. In text files, $1 begins each row. */
const rowsOfExport = `#!/bin/sh
set -e
mkdir /export && cd /export && tar x && chmod 755 .
database=$(find . -name rows.db)
if [ -d postgres ]; then
  rm -f postgres/postmaster.pid
  PGDATA=/export/postgres docker-entrypoint.sh postgres >&2 &
  timeout 100 sh -c 'until pg_isready -q -h 127.0.0.1; do sleep 0.2; done'
  psql -h 127.0.0.1 -qAtc 'select n from rows'
elif [ -n "$database" ]; then sqlite3 "$database" 'select n from rows'
else find . -type f ! -name tail -exec sed -nE "s/^$1([0-9]+)$/\\1/p" {} +
fi
`;

const forward = `#!/bin/sh
printf 'Content-Type: text/plain\\r\\n\\r\\n'
exec timeout 20 wget -qO- "http://\${PATH_INFO#/}.store/cgi-bin/rows?$QUERY_STRING"
`;

/** The build context for the registry's images. The stores that the project builds use the same image as their base. */
export const storeImageFiles = {
  serve,
  rows,
  'rows-of-export': rowsOfExport,
  Dockerfile: `ARG BASE
FROM $BASE
COPY --chmod=755 serve rows-of-export /
COPY --chmod=755 rows /www/cgi-bin/
COPY release /
VOLUME /data
ENTRYPOINT ["/serve"]
`,
};

export const webImageFiles = {
  'web/forward': forward,
  'web/Dockerfile':
    'FROM busybox:lab\nCOPY --chmod=755 forward /www/cgi-bin/\nCMD ["httpd", "-f", "-h", "/www"]\n',
};
