#!/bin/sh
# Puts uutils, the coreutils of Ubuntu 26.04, before GNU's in the PATH of a lab host. This file lies in the folder with the unpacked packages.
set -eu
packages=$(dirname "$0")
libraries=$packages/usr/lib/x86_64-linux-gnu
# Debian testing's build needs that release's libraries.
cat >/usr/local/lib/uutils <<END
#!/bin/sh
exec $libraries/ld-linux-x86-64.so.2 --library-path $libraries $packages/usr/bin/coreutils "\${0##*/}" "\$@"
END
chmod +x /usr/local/lib/uutils
for program in "$packages"/usr/lib/cargo/bin/coreutils/*; do
  /usr/bin/ln -s ../lib/uutils "/usr/local/bin/${program##*/}"
done
