#!/bin/sh
# Adds or removes a value of a TXT record with one of the provider scripts of acme.sh.
#   hook.sh present|cleanup NAME VALUE
# The secret has lines of NAME=value. Quotes around a value are removed.
# PROVIDER=cf chooses the script dns_cf.sh, and the other lines are its variables.
# The provider scripts don't work with "set -eu".
scripts=/usr/share/acme.sh

fail() {
  echo "$1" >&2
  exit 1
}

# Exports the secret's variables without running it as a program.
read_secret() {
  byte_order_mark=$(printf '\357\273\277')
  number=0
  while read -r line || [ -n "$line" ]; do
    number=$((number + 1))
    line=${line#"$byte_order_mark"}
    line=${line#export }
    # Removes spaces and a carriage return from the end.
    line=${line%"${line##*[![:space:]]}"}
    case $line in '' | '#'*) continue ;; esac
    case ${line%%=*} in
      "$line" | '' | [0-9]* | *[!A-Za-z0-9_]*) fail "line $number of the secret must be NAME=value" ;;
    esac
    value=${line#*=}
    case $value in
      \"*\"[[:space:]]*\#* | \'*\'[[:space:]]*\#* | [!\"\']*[[:space:]]\#*)
        fail "line $number of the secret has a comment after its value: remove it, or put a value with # in quotes" ;;
      \"*\" | \'*\') value=${value#?} && value=${value%?} ;;
    esac
    export "${line%%=*}=$value"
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
