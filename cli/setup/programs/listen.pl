# Answers each connection to a port with one line, until its input closes.
use strict;
use IO::Select;
use IO::Socket::IP;

my ($port, $answer) = @ARGV;
$| = 1;
$SIG{PIPE} = 'IGNORE';
my %options = (LocalPort => $port, Listen => 128, ReuseAddr => 1);
my $server = IO::Socket::IP->new(%options, LocalHost => '::', V6Only => 0) || IO::Socket::IP->new(%options, LocalHost => '0.0.0.0');
print "ready\n";
$server or exit;
until (grep { $_ != $server } IO::Select->new($server, \*STDIN)->can_read) {
  my $client = $server->accept or next;
  print $client "$answer\n";
  close $client;
}
