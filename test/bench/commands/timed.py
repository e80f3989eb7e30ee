"""
Runs a command, and prints the milliseconds until its first output and until its end. Arguments: terminal|pipe PROGRAM WORD...
It runs inside the lab's host, because entering that takes longer than some commands. Node can't open a terminal.
"""
import os
import select
import subprocess
import sys
import time

kind, *command = sys.argv[1:]
reader, writer = os.openpty() if kind == 'terminal' else os.pipe()


def read():
    try:
        return os.read(reader, 65536)
    except OSError:  # A terminal ends with EIO.
        return b''


start = time.monotonic()
child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=writer, stderr=writer)
os.close(writer)
exited = os.pidfd_open(child.pid)
first_output = None
output = b''
# A child of the command, such as ssh, may keep the output open after the command has ended.
while reader in select.select([reader, exited], [], [])[0] and (chunk := read()):
    first_output = first_output or time.monotonic()
    output += chunk
status = child.wait()
end = time.monotonic()
if status != 0:
    sys.exit(output.decode(errors='replace'))
print(1000 * ((first_output or end) - start), 1000 * (end - start))
