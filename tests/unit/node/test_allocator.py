"""A node's heap does not keep a copy of its largest burst for every thread."""

import platform
import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

BURSTS = """
import sys, threading
from pathlib import Path
from p2pledger.node import allocator

def private_mib():
    (line,) = [one for one in Path("/proc/self/status").read_text().splitlines() if "RssAnon" in one]
    return int(line.split()[1]) // 1024

def burst():
    with turn:
        rows = [bytes(1000) + b"x" for _ in range(20_000)]
        kept.append(rows[-50::5])  # As in a node, something at the top of the heap outlives the burst.
        del rows
    done.wait()

trims = threading.Semaphore(0)
if sys.argv[1] == "small":
    allocator.select = lambda *_: (trims.release(), resume.acquire())
    resume = threading.Semaphore(0)
    allocator.keep_heap_small()
    trims.acquire()
before, kept, turn, done = private_mib(), [], threading.Lock(), threading.Barrier(5)
for _ in range(4):
    threading.Thread(target=burst).start()
done.wait()
print(private_mib() - before)
if sys.argv[1] == "small":
    resume.release()
    trims.acquire()
    print(private_mib() - before)
"""


def grown_mib(mode):
    done = subprocess.run([sys.executable, "-c", BURSTS, mode], capture_output=True, text=True, check=True, env={})
    return [int(line) for line in done.stdout.split()]


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc's malloc is tuned")
def test_threads_share_their_free_memory_and_it_is_returned():
    (plain,), (shared, trimmed) = grown_mib("plain"), grown_mib("small")
    assert plain > 70, "four bursts of 20 MiB, each in its own arena"
    assert shared < 50
    assert trimmed < 10
