"""Returns free memory of glibc's heap to the system. Does nothing with other allocators.

By itself, glibc keeps all memory below the last block in use. Its ``malloc_trim`` locks the heap until it has
finished (ADR 26), which stops the event loop even if another thread calls it. So :func:`return_free_memory` allocates
the free blocks, the largest first, discards their pages, and frees them again. That can be done in short steps.
"""

import asyncio
import ctypes
import mmap
import re
import time
from pathlib import Path

M_ARENA_MAX = -8
"""Parameter of mallopt(3)."""
BLOCK_BYTES_MAX = 4 << 20
STEP_S = 0.001


def use_one_heap() -> None:
    """Lets each thread reuse what the others have freed, such as a restored state. Call it before threads start."""
    libc = ctypes.CDLL(None)
    if hasattr(libc, "gnu_get_libc_version"):
        libc.mallopt(M_ARENA_MAX, 1)


async def return_free_memory() -> None:
    """Returns the pages of free blocks to the system. Other tasks run meanwhile."""
    heap, page = _heap_addresses(), mmap.PAGESIZE
    if not heap:
        return
    libc = ctypes.PyDLL(None)  # keeps the interpreter lock, which takes longer to regain than these calls
    libc.malloc.argtypes, libc.malloc.restype = [ctypes.c_size_t], ctypes.c_size_t
    libc.free.argtypes = [ctypes.c_size_t]
    libc.madvise.argtypes = [ctypes.c_size_t, ctypes.c_size_t, ctypes.c_int]
    blocks: list[int] = []
    size, pause_at = BLOCK_BYTES_MAX, 0.0
    try:
        while size > page or blocks:
            if time.monotonic() >= pause_at:
                # Makes glibc sort the blocks freed so far. Otherwise one later call would sort all of them.
                libc.free(libc.malloc(page))
                await asyncio.sleep(0)
                pause_at = time.monotonic() + STEP_S
            if size <= page:  # all free blocks are collected, so free them again
                libc.free(blocks.pop())
            elif (block := libc.malloc(size)) in heap and block + size in heap:
                blocks.append(block)
                first_page = block + -block % page
                libc.madvise(first_page, (block + size - first_page) // page * page, mmap.MADV_DONTNEED)
            else:  # new memory, so no free block is that large
                libc.free(block)
                size -= size // 8
    finally:
        for block in blocks:
            libc.free(block)


def _heap_addresses() -> range:
    """Returns the address range of this process's heap, or an empty range if it is unknown."""
    try:
        regions = re.findall(
            rb"^(\w+)-(\w+) .* \[heap\]$", Path("/proc/self/maps").read_bytes(), re.MULTILINE
        )
    except OSError:
        return range(0)
    return range(int(regions[0][0], 16), int(regions[-1][1], 16)) if regions else range(0)
