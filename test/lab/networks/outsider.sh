#!/bin/sh
# Pings a task from a host that is not on its network: outsider.sh KNOWN_ID ID OWN_ADDRESS TASK_ADDRESS
# It sends vxlan packets with the id ID on the path that this host uses for the network KNOWN_ID.
set -eu
path=$(ip -d link show "vx$1" | grep -o 'vxlan id .*' | grep -oE ' (local|dev|dstport) [^ ]+')
# shellcheck disable=SC2086 # The path has several words.
ip link add outsider type vxlan id "$2" $path
trap 'ip link delete outsider' EXIT
for peer in $(bridge fdb show dev "vx$1" | awk '$1 == "00:00:00:00:00:00" { print $3 }'); do
  bridge fdb append 00:00:00:00:00:00 dev outsider dst "$peer"
done
ip address add "$3" dev outsider
ip link set outsider up
if busybox ping -c 1 -W 1 "$4" >/dev/null; then echo answered; else echo silent; fi
