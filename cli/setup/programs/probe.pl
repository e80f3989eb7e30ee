# Connects to all targets at once. Prints the index of each target that accepts and gives the answer, if one is expected.
use strict;
use IO::Socket::IP;

for my $index (0 .. $#ARGV) {
  next if fork;
  alarm 4;
  my ($address, $port, $answer) = split / /, $ARGV[$index];
  my $socket = IO::Socket::IP->new(PeerHost => $address, PeerPort => $port);
  print "answered $index\n" if $socket && (!$answer || <$socket> eq "$answer\n");
  exit;
}
1 while wait > 0;
