"""Copying a store while its owner writes."""

import subprocess
import sys
from contextlib import closing

import pytest

from p2pledger.node.storage.environment import Environment

pytestmark = pytest.mark.slow

_COPY = """
import sys, lmdb
from pathlib import Path
from p2pledger.node.storage.environment import copied

def wait(result=None):
    print(flush=True)
    sys.stdin.readline()
    return result

if sys.argv[3] == "after opening":
    real_open = lmdb.open
    lmdb.open = lambda *arguments, **options: wait(real_open(*arguments, **options))
copied(Path(sys.argv[1]), Path(sys.argv[2]), wait if sys.argv[3] == "while copying" else bool)
"""


def write(store, keys):
    with store.writing() as txn:
        for key in keys:
            txn.put(key.to_bytes(4), bytes(1_500), db=store.tables["values"])


@pytest.fixture
def store(tmp_path):
    with closing(Environment(tmp_path / "store", {}, ["values"], {})) as opened:
        write(opened, range(6_000))
        yield opened


def paused_copy(store, where):
    command = [sys.executable, "-c", _COPY, store.path, store.path.with_name("copy"), where]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert process.stdout.readline()
    return process


def test_a_killed_copy_does_not_make_the_store_grow(store):
    with paused_copy(store, "while copying") as copy:
        copy.kill()
    sizes = []
    for _ in range(12):
        write(store, range(500))
        sizes.append((store.path / "data.mdb").stat().st_size)
    assert sizes[-1] == sizes[5]


def test_a_store_that_grows_does_not_fail_its_copy(store):
    with paused_copy(store, "after opening") as copy:
        write(store, range(6_000, 12_000))
        copy.communicate(b"\n")
    assert copy.returncode == 0
    with closing(Environment(store.path.with_name("copy"), {}, ["values"], {})) as made, made.reading() as txn:
        assert txn.stat(made.tables["values"])["entries"] == 12_000
