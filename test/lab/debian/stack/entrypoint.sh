#!/bin/sh
# The application: it adds a row for each request, and answers with its version.
set -e
until psql -qc 'create table if not exists visits (version text)'; do sleep 1; done

# All requests share one connection to the database. Each gets its result through a pipe of its own.
mkfifo /tmp/queries
psql -qtA 0<>/tmp/queries &

mkdir -p /www/cgi-bin
echo ok >/www/index.html
cat >/www/cgi-bin/visit <<'SCRIPT'
#!/bin/sh
result=/tmp/result-$$
mkfifo $result
printf '%s\n' "insert into visits values ('v$VERSION') returning version \\g $result" >/tmp/queries
read -r body <$result
rm $result
printf 'HTTP/1.0 200 OK\r\nContent-Length: %s\r\n\r\n%s' "${#body}" "$body"
SCRIPT
chmod +x /www/cgi-bin/visit

httpd -f -p 8000 -h /www &
# On the stop signal, requests in progress are finished.
trap 'kill $!; while pidof httpd >/dev/null; do sleep 0.1; done; exit 0' TERM
wait
