# Usage: ask-holders.pl BRIDGE ADDRESS...
# Sends a probe for duplicate addresses, which each address's holder answers to the whole network. Node has no packet sockets.
use strict;
use Socket qw(AF_INET AF_INET6 SOCK_DGRAM inet_pton);
use constant { AF_PACKET => 17, SIOCGIFINDEX => 0x8933, IPV4 => 0x0800, ARP => 0x0806, IPV6 => 0x86dd };
use constant { ETHERNET => 1, REQUEST => 1, ICMPV6 => 58, SOLICITATION => 135, BROADCAST => "\xff" x 6 };

my ($bridge, @addresses) = @ARGV;
socket my $socket, AF_PACKET, SOCK_DGRAM, 0 or die "cannot open a packet socket: $!\n";
my $interface = pack "Z16 x24", $bridge;
ioctl $socket, SIOCGIFINDEX, $interface or die "cannot find $bridge: $!\n";
my $index = unpack "x16 i", $interface;

sub broadcast {
  my ($protocol, $packet) = @_;
  my $destination = pack "S n i x3 C a8", AF_PACKET, $protocol, $index, 6, BROADCAST;
  send $socket, $packet, 0, $destination or die "cannot send on $bridge: $!\n";
}

# The answer goes to the sender's MAC address in the request, so that is the broadcast address.
sub arp_probe {
  my ($target) = @_;
  return pack "n n C C n a6 x4 x6 a4", ETHERNET, IPV4, 6, 4, REQUEST, BROADCAST, $target;
}

# The answer to a solicitation without a source address goes to all nodes.
sub solicitation {
  my ($target) = @_;
  my $ends = pack "x16 a13 a3", inet_pton(AF_INET6, "ff02::1:ff00:0"), substr $target, 13;
  my $message = pack "C x7 a16", SOLICITATION, $target;
  my $sum = ICMPV6 + length($message) + unpack "%32n*", $ends . $message;
  $sum = ($sum & 0xffff) + ($sum >> 16) while $sum > 0xffff;
  substr $message, 2, 2, pack "n", 0xffff - $sum;
  return pack("N n C C", 6 << 28, length $message, ICMPV6, 255) . $ends . $message;
}

for my $address (@addresses) {
  if ($address =~ /:/) { broadcast IPV6, solicitation(inet_pton AF_INET6, $address) }
  else { broadcast ARP, arp_probe(inet_pton AF_INET, $address) }
}
