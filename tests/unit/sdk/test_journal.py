"""The call journal keeps what was signed, for one chain, and still opens its first format."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from p2pledger.chain.receipt import executed
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.primitives.errors import Code, ConfigError
from p2pledger.sdk import journal as module
from p2pledger.sdk.journal import CallJournal, JournalEntry

CHAIN, OTHER = b"c" * 32, b"o" * 32
BOOK = ContractCall("beds", b"p" * 32, "book", 448, b"\x91\x07")
RECEIPT = executed(5, 0, b"t" * 32, Code.OK, [b"event"])


def test_of_two_that_sign_for_one_id_both_get_the_first_transaction(tmp_path):
    with closing(CallJournal(tmp_path / "calls", [CHAIN])) as one, closing(CallJournal(one.path, [CHAIN])) as other:
        assert one.add("a", BOOK) == other.add("a", ContractCall("cots", b"p" * 32, "book", 1, b"\x90"))
        assert one.replace_attempts("a", (), [b"first"]) == other.replace_attempts("a", (), [b"second"]) == (b"first",)
        one.settle("a", RECEIPT, 0)
        assert other.replace_attempts("a", [b"first"], [b"third"]) == (b"first",)
    assert one.path.stat().st_mode & 0o777 == 0o600


def test_a_journal_of_format_1_opens(tmp_path):
    with closing(sqlite3.connect(tmp_path / "calls")) as store:
        store.executescript(Path(__file__).with_name("journal-1.sql").read_text())
    with closing(CallJournal(tmp_path / "calls", [CHAIN])) as journal:
        assert journal.by_transaction(b"t" * 32) == JournalEntry("done", BOOK, (b"signed",), RECEIPT)
        assert journal.get("open") == JournalEntry("open", BOOK, (b"signed",), None)
        journal.settle("open", RECEIPT, 0)
        assert journal.get("open").executed == RECEIPT


def test_it_follows_a_chain_recovery_but_refuses_another_chain_or_format(tmp_path):
    path = tmp_path / "calls"
    CallJournal(path, [CHAIN]).close()
    with pytest.raises(ConfigError, match="another chain"):
        CallJournal(path, [OTHER])
    CallJournal(path, [OTHER, CHAIN]).close()
    with closing(sqlite3.connect(path)) as store:
        store.execute("PRAGMA user_version = 2")
    with pytest.raises(ConfigError, match="format 1"):
        CallJournal(path, [CHAIN])


def test_in_memory_it_forgets_only_old_calls_with_a_receipt(monkeypatch):
    monkeypatch.setattr(module, "IN_MEMORY_MAX", 10)
    with closing(CallJournal(None, [CHAIN])) as journal:
        for number in range(1_000):
            journal.add(str(number), BOOK)
            if number in (1, 995):
                journal.settle(str(number), RECEIPT, 0)
        assert [journal.get(one) is not None for one in ("0", "1", "995")] == [True, False, True]


@pytest.mark.parametrize(
    ("chain_day", "machine_day", "is_kept"), [(140, 140, True), (141, 141, False), (101, 999, True), (999, 101, True)]
)
def test_only_a_call_whose_receipt_is_old_by_both_clocks_is_forgotten(monkeypatch, chain_day, machine_day, is_kept):
    def settle(call_id, chain_day, machine_day):
        monkeypatch.setattr(module.time, "time", lambda: machine_day * 86_400)
        journal.settle(call_id, RECEIPT, chain_day * 86_400_000)

    with closing(CallJournal(None, [CHAIN], days=40)) as journal:
        for call_id in ("unsent", "open", "settled", "new"):
            journal.add(call_id, BOOK)
        journal.replace_attempts("open", (), [b"signed"])
        settle("settled", 1, 100)  # The days count from when the receipt was found, not from its block.
        settle("new", chain_day, machine_day)
        assert all(map(journal.get, ("unsent", "open", "new")))
        assert (journal.get("settled") is not None) == is_kept
