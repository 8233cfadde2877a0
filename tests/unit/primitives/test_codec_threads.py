"""A node's threads may meet a type for the first time at the same moment."""

import subprocess
import sys

PROGRAM = """
import threading
from p2pledger.primitives.codec import Record, decode

def read():
    found.append(decode(Outer, bytes([0x91, 0x91, 7]), 9).inner.number)

def meanwhile():
    # msgspec evaluates this annotation while it is halfway through Outer.
    if other.ident is None:
        other.start()
        other.join(0.5)
    return int

class Inner(Record, frozen=True):
    number: "meanwhile()"

class Outer(Record, frozen=True):
    inner: Inner

found, other = [], threading.Thread(target=read)
read()
other.join()
print(found)
"""


def test_no_thread_decodes_by_a_type_that_another_has_half_prepared():
    """That would end the process with a segmentation fault, so it has one of its own."""
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (0, "[7, 7]\n"), done.stderr
