# Answers each question on Node's IPC channel with the uid of the client of the socket that came with it. The argument is the number of recvmsg(2).
use strict;
use Socket;

open my $channel, ">&=0" or exit;
for (;;) {
  my ($text, $control) = ("\0" x 256, "\0" x 32);
  my $vector = pack "P L!", $text, length $text;
  my $header = pack "P L! P L! P L! L!", undef, 0, $vector, 1, $control, length $control, 0;
  syscall(0 + $ARGV[0], 0, $header, 0) > 0 or exit;
  my ($question) = $text =~ /"msg":(\d+)/ or exit;
  my $fd = (unpack "L! i i i", $control)[3] or exit;
  open my $client, "<&=", $fd or exit;
  my $uid = (unpack "iII", getsockopt $client, SOL_SOCKET, SO_PEERCRED)[1];
  syswrite $channel, "[$question,$uid]\n";
}
