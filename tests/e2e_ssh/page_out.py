"""Moves the memory of a process to swap until it ends, and prints the most KiB that were there: page_out.py PID"""

import ctypes
import os
import re
import select
import sys
from pathlib import Path

PROCESS_MADVISE = 440
MADV_PAGEOUT = 21
PAUSE_SECONDS = 0.05


def main(pid: int) -> None:
    libc, process, most = ctypes.CDLL(None), os.pidfd_open(pid), 0
    while not select.select([process], [], [], PAUSE_SECONDS)[0]:
        for first, last in re.findall(r"(?m)^(\w+)-(\w+) rw-p", Path(f"/proc/{pid}/maps").read_text()):
            region = (ctypes.c_size_t * 2)(int(first, 16), int(last, 16) - int(first, 16))
            # It fails for a region that has been unmapped meanwhile.
            libc.syscall(PROCESS_MADVISE, process, region, ctypes.c_size_t(1), MADV_PAGEOUT, 0)
        if swapped := re.search(r"VmSwap:\s*(\d+)", Path(f"/proc/{pid}/status").read_text()):
            most = max(most, int(swapped[1]))
    print(most)


main(int(sys.argv[1]))
