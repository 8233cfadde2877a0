"""Make a node's resident memory follow what it uses, rather than the most that it has ever used.

glibc's malloc gives threads their own arenas, and seldom returns an arena's free pages to the system. Any worker thread
may get the next flush, so every arena would end up as large as the largest flush. Other C libraries are left alone.
"""

import ctypes
import os
import threading
from collections.abc import Callable
from functools import cache
from select import select

ARENAS = 1
"""The arenas that all threads share. With two, the write buffer's rows wander between them, and leave gaps in both."""
TRIM_S = 60.0
_M_ARENA_MAX = -8


@cache
def keep_heap_small() -> None:
    """Limit malloc's arenas, unless the operator has, and return free pages regularly. Call before threads start."""
    library = ctypes.CDLL(None)
    if not hasattr(library, "gnu_get_libc_version"):
        return
    if "MALLOC_ARENA_MAX" not in os.environ and "arena_max" not in os.environ.get("GLIBC_TUNABLES", ""):
        library.mallopt(_M_ARENA_MAX, ARENAS)
    threading.Thread(target=_trim_always, args=(library.malloc_trim,), name="trim", daemon=True).start()


def _trim_always(trim: Callable[[ctypes.c_size_t], int]) -> None:
    while True:
        select([], [], [], TRIM_S)  # `time.sleep` fails under libfaketime, which `p2pledger chaos` uses.
        trim(ctypes.c_size_t(0))
