# Usage: watchdog.pl PID SECONDS MARKER
# Kills the process PID when it has been silent for SECONDS without using a processor, and creates the file MARKER before that.
# The process regularly writes a character to standard input: 1 if it may be killed, and 0 if not.
use strict;

my ($pid, $limit, $marker) = @ARGV;
my ($armed, $silent_seconds, $last_ticks, $state) = (0, 0, "", "");

# Only the main thread counts, because other threads may work while the event loop is blocked.
sub is_busy {
  open my $file, "<", "/proc/$pid/task/$pid/stat" or exit;
  my @fields = split " ", (<$file> =~ s/.*\) //sr);
  my $ticks = "@fields[11, 12]";
  my $has_worked = $ticks ne $last_ticks;
  ($last_ticks, $state) = ($ticks, $fields[0]);
  return $has_worked || $state eq "R";
}

# The seconds are counted instead of read from a clock, so that a pause of the whole machine doesn't count.
while ($silent_seconds < $limit) {
  my $inputs = "\x01";
  if (select($inputs, undef, undef, $armed ? 1 : undef) > 0) {
    sysread STDIN, my $text, 4096 or exit;
    ($armed, $silent_seconds) = (substr($text, -1) eq "1", 0);
  } else {
    $silent_seconds = is_busy() ? 0 : $silent_seconds + 1;
  }
}
my $cause = $state eq "D" ? ", probably because a disk has stalled (see dmesg)" : "";
print STDERR "shoald has been hung for $limit s$cause; killing it, so that it is restarted\n";
open my $file, ">", $marker;
kill "KILL", $pid;
