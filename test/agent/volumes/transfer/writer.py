"""Changes a file in two steps. Arguments: the kind of write, and the file. Prints a line after each step, and reads one before the second."""
import ctypes, fcntl, mmap, os, platform, struct, sys, threading

kind, path = sys.argv[1:]
file = os.open(path, os.O_RDWR)


def pause():
    print('ready', flush=True)
    sys.stdin.readline()


if kind == 'long write':
    # With userfaultfd, a write from this memory blocks until that descriptor is closed.
    memory = mmap.mmap(-1, mmap.PAGESIZE, mmap.MAP_PRIVATE)
    faults = ctypes.CDLL(None).syscall({'x86_64': 323, 'aarch64': 282}[platform.machine()], 0)
    if faults < 0:
        sys.exit(print('unsupported'))
    address = ctypes.addressof(ctypes.c_char.from_buffer(memory))
    UFFDIO_API, UFFDIO_REGISTER = 0xC018AA3F, 0xC020AA00
    fcntl.ioctl(faults, UFFDIO_API, struct.pack('3Q', 0xAA, 0, 0))
    fcntl.ioctl(faults, UFFDIO_REGISTER, struct.pack('4Q', address, len(memory), 1, 0))
    writing = threading.Thread(target=os.write, args=(file, memory))
    writing.start()
    os.read(faults, 32)
    pause()
    os.close(faults)
    writing.join()
else:
    memory = mmap.mmap(file, 0)
    memory[0] ^= 1
    if kind == 'clean page':
        memory.flush()
    pause()
    memory[1] ^= 1
print('done', flush=True)
