"""Accesses that wait for the chain lie in a folder from which another task takes those that it has decided."""

from pathlib import Path

from p2pledger.client.drafts import Draft
from p2pledger.gateway.disclosure.journal.store import Journal
from p2pledger.health.identity.directory import IdentitySuspend
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import AccountKey, Bytes16, ChainId, Millis, Nonce


def test_what_is_settled_while_somebody_reads_the_journal_is_passed_over(tmp_path: Path) -> None:
    """Its name was seen, and its file is gone."""
    journal = Journal(tmp_path)
    (tmp_path / "waiting" / f"{'0' * 64}.shown").symlink_to(tmp_path / "gone")
    assert (journal.waiting(), journal.nonce_after(bytes(32))) == ([], 0)


def test_numbers_go_on_after_those_that_wait(tmp_path: Path) -> None:
    """Also after a restart; whoever has nothing here begins where the chain says."""
    anna, ben = SigningKey(b"a" * 32), SigningKey(b"b" * 32)

    def signed(who: SigningKey, nonce: int) -> bytes:
        operation = IdentitySuspend(Bytes16(bytes(16)))
        draft = Draft.new(ChainId(bytes(32)), AccountKey(who.public), Nonce(nonce), Millis(1), [operation])
        return draft.signed(who).transaction().data

    Journal(tmp_path).keep(signed(anna, 7), is_shown=True)
    journal = Journal(tmp_path)
    assert [journal.nonce_after(who.public) for who in (anna, ben)] == [8, 0]
    journal.keep(signed(anna, 23), is_shown=False)
    assert journal.nonce_after(anna.public) == 24
