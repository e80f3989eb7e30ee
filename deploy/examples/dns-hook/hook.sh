#!/bin/sh
# Adds or removes a value of a TXT record with one of the provider scripts of acme.sh.
#   hook.sh present|cleanup NAME VALUE
# The secret has lines of NAME=value, without quotes. PROVIDER=cf chooses the script dns_cf.sh, and the other lines are its variables.
# The provider scripts don't work with "set -eu".
scripts=/usr/share/acme.sh

fail() {
  echo "$1" >&2
  exit 1
}

# Exports the secret's variables without running it as a program.
read_secret() {
  carriage_return=$(printf '\r')
  while read -r line || [ -n "$line" ]; do
    line=${line%"$carriage_return"}
    case $line in '' | '#'*) continue ;; esac
    case ${line%%=*} in
      "$line" | '' | [0-9]* | *[!A-Za-z0-9_]*) fail 'each line of the secret must be NAME=value' ;;
    esac
    export "${line?}"
  done </run/secrets/dns-hook
}

# acme.sh runs its arguments as a command when it is loaded. It saves credentials in HOME, which is a tmpfs.
load_acme_sh() {
  set -- true
  # shellcheck source=/dev/null
  . "$scripts/acme.sh"
  mkdir -p "$HOME/.acme.sh"
  _initpath
  # Without this file, scripts print the credentials that they can't save.
  export DOMAIN_CONF="$HOME/.acme.sh/domain.conf"
  touch "$ACCOUNT_CONF_PATH" "$DOMAIN_CONF"
}

case $#:$1 in
  3:present) hook_action=add ;;
  3:cleanup) hook_action='rm' ;;
  *) fail 'usage: hook.sh present|cleanup NAME VALUE' ;;
esac
read_secret
hook_provider=dns_${PROVIDER#dns_}
[ -f "$scripts/dnsapi/$hook_provider.sh" ] ||
  fail "the secret needs a line such as PROVIDER=cf that names one of the scripts $scripts/dnsapi/dns_*.sh"
load_acme_sh
# shellcheck source=/dev/null
. "$scripts/dnsapi/$hook_provider.sh"
"${hook_provider}_$hook_action" "$2" "$3" ||
  fail 'The provider script failed. Many scripts report a wrong token, or one without rights for the zone, as "invalid domain".'
