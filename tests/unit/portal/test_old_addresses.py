"""The addresses that releases 0.2.0 and 0.3.0 kept in `notices/addresses.db` are imported whole, and only once.

The files in `released/` were written by those releases.
"""

import itertools
import os
import shutil
import signal
import sqlite3
import sys
from contextlib import closing
from pathlib import Path

import pytest

from p2pledger.home.home_lock import exclusive_lock
from p2pledger.portal.notices.addresses import Addressee, notices_location
from p2pledger.portal.notices.codes import ConfirmationCodes
from p2pledger.portal.notices.old_addresses import open_addresses
from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.wallet.keyring import Custodian
from tests.support.custodian.database_processes import forked
from tests.unit.portal.test_notices import CUSTODIAN, book_in

PAT, SAM = b"p" * 16, b"s" * 16
ENTRIES = {PAT: Addressee("pat@example.org", "it", 3, 0), SAM: Addressee("sam@example.org", "de", 7, 1_800_000_000.5)}


def put_old_file(home, release="0.3.0"):
    (home / "notices").mkdir(mode=0o700, parents=True, exist_ok=True)
    return shutil.copy(Path(__file__).parent / f"released/addresses-{release}.db", home / "notices/addresses.db")


def entries_of(book):
    return {pid: book.get(pid) for pid in book.progress()}


def bytes_in(home):
    return b"".join(path.read_bytes() for path in home.rglob("*") if path.is_file())


@pytest.mark.parametrize(("release", "warned"), [("0.2.0", set()), ("0.3.0", {b"r" * 16})])
def test_addresses_positions_and_warnings_are_imported(each_database, tmp_path, release, warned):
    old = put_old_file(tmp_path, release)
    book = book_in(tmp_path)
    assert (entries_of(book), book.warned_of(SAM), book.warned_of(PAT)) == (ENTRIES, warned, set())
    assert not old.exists()


def test_no_copy_of_the_old_file_brings_a_deleted_address_back(each_database, tmp_path):
    put_old_file(tmp_path)
    book = book_in(tmp_path)
    ConfirmationCodes(book).end_notices(PAT)
    book.advance(SAM, 8, 5.0)
    put_old_file(tmp_path)
    assert entries_of(book_in(tmp_path)) == {SAM: Addressee("sam@example.org", "de", 8, 5.0)}


def test_the_old_file_is_overwritten(tmp_path):
    os.link(put_old_file(tmp_path), tmp_path / "blocks")
    book_in(tmp_path)
    assert set((tmp_path / "blocks").read_bytes()) == {0}


def test_a_file_that_cannot_be_read_or_is_in_use_stays_as_it_is(tmp_path):
    old = put_old_file(tmp_path)
    before = old.read_bytes()
    with pytest.raises(StoreError, match="another organisation"):
        open_addresses(notices_location(tmp_path, None), Custodian.of_box_seed(bytes(16), b"x" * 32))
    with exclusive_lock(old.with_name("lock")), pytest.raises(ConfigError, match="earlier release"):
        book_in(tmp_path)
    assert old.read_bytes() == before
    assert entries_of(open_addresses(notices_location(tmp_path, None), CUSTODIAN)) == ENTRIES


def import_until_line(home, number):
    """Import, and die before the nth different line of the code that decides what is on the disk."""
    seen = set()

    def trace(frame, event, _):
        code = frame.f_code
        if code.co_name not in ("open_addresses", "_import", "_rename", "erase_private", "transaction", "_ending"):
            return None
        seen.add((code, frame.f_lineno))
        if len(seen) == number:
            os.kill(os.getpid(), signal.SIGKILL)
        return trace

    sys.settrace(trace)
    book_in(home)


@pytest.mark.extended("exhaustive")
@pytest.mark.slow
def test_a_kill_at_any_line_loses_nothing_and_leaves_no_copy(tmp_path):
    book_in(tmp_path)  # The children inherit what this loads.
    left = set()
    for number in itertools.count(1):
        old = put_old_file(home := tmp_path / str(number))
        with closing(sqlite3.connect(old)) as file:
            ciphertexts = [one for (one,) in file.execute("SELECT address FROM patients")]
        with forked(import_until_line, home, number) as child:
            child.join(120)
        left.add(tuple(path.name for path in old.parent.glob("addresses.*")))
        assert entries_of(book_in(home)) == ENTRIES, number
        assert not any(one in bytes_in(home) for one in (*ciphertexts, PAT, SAM)), number
        if child.exitcode != -signal.SIGKILL:
            break
    assert child.exitcode == 0 and left == {("addresses.db",), ("addresses.imported",), ()}
