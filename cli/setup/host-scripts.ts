/**
 * The scripts that `shoal setup` runs on hosts. They need only sh and the packages that Debian and Ubuntu mark as essential, one
 * of which is perl-base. Pure.
 */

export const clusterPort = 2377;

const cache = '/var/cache/shoal-setup';
const lock = '/run/shoal-setup.lock';
const log = '/var/log/shoal-setup.log';

export function quoted(word: string): string {
  return `'${word.replaceAll("'", `'\\''`)}'`;
}

/** Succeeds if a step of an earlier run is still working. */
export const isBusyScript = `[ -e ${lock} ] && ! flock -n ${lock} true`;
export const awaitIdleScript = `flock ${lock} true`;

/** Prints lines of the form `key value`, and changes nothing. */
export const factsScript = `
say() { key=$1; shift; "$@" 2>/dev/null | sed "s/^/$key /"; }
has() { command -v "$1" >/dev/null; }
(. /etc/os-release; echo "system $ID"; echo "release $VERSION_ID") 2>/dev/null
say architecture dpkg --print-architecture
say hostname uname -n
say machine cat /etc/machine-id
echo "user \${SUDO_USER:-root}"
say groups id -Gn "\${SUDO_USER:-root}"
say disk df -Pk /var
[ -d /run/systemd/system ] && echo has systemd
say package dpkg-query -W -f '\${Package} \${db:Status-Status} \${Version}\\n' shoal docker.io wireguard-go
[ -n "$(dpkg --audit 2>/dev/null; ls /var/lib/dpkg/updates 2>/dev/null)" ] && echo has unfinished-dpkg
for program in haproxy keepalived rsync restic drbdadm mkfs.ext4 wg wireguard-go perl podman shoald; do has $program && echo "has $program"; done
[ -e /run/shoal/shoal.sock ] && systemctl -q is-active shoald && echo has shoald
[ -e /var/lib/shoal/node.json ] && echo has state
[ -e /snap/bin/docker ] && echo has snap-docker
[ -S /var/run/docker.sock ] && echo has docker-socket
[ -e /var/lib/docker/swarm/docker-state.json ] && echo has swarm
say docker dockerd --version
say kernel uname -r
say module grep -ohE '/(drbd|drbd_transport_tcp|wireguard)[.]ko' /lib/modules/"$(uname -r)"/modules.dep /lib/modules/"$(uname -r)"/modules.builtin
[ -d /sys/module/wireguard ] && echo module /wireguard.ko
say drbd head -n 1 /proc/drbd
[ -e /dev/net/tun ] && echo has tun
if has ip; then say link ip -o -4 address show up scope global; else say addresses hostname -I; fi
say tcp grep -h ' 0A ' /proc/net/tcp /proc/net/tcp6
say udp grep -h ' 07 ' /proc/net/udp /proc/net/udp6
if has ufw && ufw status 2>/dev/null | grep -q '^Status: active'; then echo firewall ufw; say rule ufw show added
elif systemctl -q is-active firewalld 2>/dev/null; then echo firewall firewalld; say rule firewall-cmd --permanent --list-rich-rules
else say input iptables -S INPUT; say chain nft list chains; { iptables -S; nft list ruleset; } 2>/dev/null | grep -qw ${clusterPort} && echo has port-rule
fi
say time date +%s`;

/** Answers each connection to the cluster's port with `answer`, until its input closes. */
export function listenScript(answer: string): string {
  const program = `$| = 1; $SIG{PIPE} = "IGNORE";
    %options = (LocalPort => ${clusterPort}, Listen => 128, ReuseAddr => 1);
    $server = IO::Socket::IP->new(%options, LocalHost => "::", V6Only => 0) || IO::Socket::IP->new(%options, LocalHost => "0.0.0.0");
    print "ready\\n"; $server or exit;
    until (grep { $_ != $server } IO::Select->new($server, \\*STDIN)->can_read) {
      $client = $server->accept or next; print $client "$ARGV[0]\\n"; close $client;
    }`;
  return `exec perl -MIO::Socket::IP -MIO::Select -e ${quoted(program)} ${quoted(answer)}`;
}

/** Connects to all targets at once, and prints the index of each target that accepts and gives the answer, if one is expected. */
export function probeScript(targets: readonly { address: string; port: number; answer?: string }[]): string {
  const program = `for $index (0 .. $#ARGV) {
      next if fork;
      alarm 4; ($address, $port, $answer) = split / /, $ARGV[$index];
      $socket = IO::Socket::IP->new(PeerHost => $address, PeerPort => $port);
      print "answered $index\\n" if $socket && (!$answer || <$socket> eq "$answer\\n");
      exit;
    }
    1 while wait > 0`;
  const words = targets.map(({ address, port, answer = '' }) => quoted(`${address} ${port} ${answer}`));
  return `perl -MIO::Socket::IP -e ${quoted(program)} ${words.join(' ')}`;
}

/** Stores its input as the package to install, if the checksum is right. */
export function uploadScript(sha256: string): string {
  return `set -e; umask 022; mkdir -p ${cache}; cd ${cache}; trap 'rm -f part.$$' EXIT
    cat >part.$$
    echo "${sha256}  part.$$" | sha256sum --check --status || { echo 'the package arrived damaged' >&2; exit 1; }
    mv part.$$ shoal.deb`;
}

/** Lets `script` finish even if the connection ends, after the steps of earlier runs. */
export function detached(script: string): string {
  return `setsid -w flock -o ${lock} sh -ec ${quoted(script)} </dev/null >>${log} 2>&1 ||
    { tail -n 12 ${log}; echo "${log} has the whole output."; exit 1; } >&2`;
}

export interface Installation {
  readonly packages: readonly string[];
  /** Packages that are installed only if the host's sources have them. */
  readonly extras: readonly string[];
  /** Whether the uploaded package is installed. */
  readonly hasShoal: boolean;
}

/** Only replicated volumes need this package, so a host whose sources lack it is set up without it. */
const optionalPackages = ['drbd-utils'];

// DPkg::Lock::Timeout covers neither dpkg itself nor the locks of apt's lists and downloads.
const aptFunctions = `export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
patiently() {
  for attempt in $(seq 100); do
    if output=$("$@" 2>&1); then echo "$output"; return; fi
    case $output in *'Could not get lock'* | *'locked by'*) [ $(($(date +%s) - began)) -lt 300 ] || break; sleep 3 ;; *) break ;; esac
  done
  echo "$output"; return 1
}
get() {
  patiently apt-get install -qy --no-install-recommends --no-remove -o DPkg::Lock::Timeout=300 \\
    -o Dpkg::Use-Pty=0 -o Dpkg::Options::=--force-confold "$@"
}
update() { patiently apt-get -q update || true; }
began=$(date +%s); date`;

export function installScript({ packages, extras, hasShoal }: Installation): string {
  const deb = `${cache}/shoal.deb`;
  const optional = packages.filter((name) => optionalPackages.includes(name));
  const required = packages.filter((name) => !optional.includes(name));
  const steps = [
    aptFunctions,
    `if [ -n "$(dpkg --audit; ls /var/lib/dpkg/updates)" ]; then
      patiently dpkg --force-confold --configure -a || true
      case $(dpkg-query -W -f '\${Status}' shoal) in *reinstreq*) patiently dpkg --unpack ${deb} ;; esac
      update; get --fix-broken
    fi`,
    packages.length > 0 &&
      `update; extras=
      for name in ${[...optional, ...extras].join(' ')}; do
        if apt-cache policy $name | grep -q 'Candidate: [0-9]'; then extras="$extras $name"; fi
      done
      get ${required.join(' ')} $extras`,
    // Shoal starts its own HAProxy.
    packages.includes('haproxy') && 'systemctl disable --now haproxy || true',
    // Shoal comes last, because its daemon looks for Docker's group and for WireGuard when it starts.
    hasShoal && `get ${deb} || { update; get ${deb}; }; rm -rf ${cache}`,
  ];
  return detached(steps.filter(Boolean).join('\n'));
}

/** Adds a user to the group that shoald.socket gives the API's socket. */
export function grantScript(user: string): string {
  return `set -e; group=docker; getent group docker >/dev/null || { group=shoal; groupadd -f shoal; }
    chgrp $group /run/shoal/shoal.sock; usermod -aG $group ${quoted(user)}`;
}
