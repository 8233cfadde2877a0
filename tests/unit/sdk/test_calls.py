"""An error never suggests that a signed call has not executed."""

from contextlib import closing, nullcontext
from types import SimpleNamespace

import pytest

from p2pledger.primitives.errors import Code, Declined, ProofError, Rejected, StoreError, Unavailable
from p2pledger.sdk.calls import Calls
from p2pledger.sdk.journal import CallJournal
from p2pledger.sdk.results import OutcomeUnknown
from tests.unit.sdk.test_journal import BOOK, CHAIN

ERRORS = [Rejected(Code.E_QUOTA, "too many"), Unavailable("down"), ProofError("wrong"), StoreError("full"), KeyError()]


def calls_with(journal, submit_once, tried=Code.OK):
    async def error_for(operation, refusal):
        raise Unavailable("down")

    trials = SimpleNamespace(turn=lambda *_: nullcontext(tried))
    calls = Calls(SimpleNamespace(submit_once=submit_once, trials=trials), journal)
    calls._versions[BOOK.name, BOOK.program] = SimpleNamespace(program=None, error_for=error_for)
    return calls


@pytest.fixture
def journal():
    with closing(CallJournal(None, [CHAIN])) as opened:
        opened.add("a", BOOK)
        yield opened


@pytest.mark.parametrize("signer", ["this task", "another process", None])
@pytest.mark.parametrize("error", ERRORS, ids=lambda error: type(error).__name__)
async def test_any_error_is_an_unknown_outcome_once_somebody_has_signed(journal, error, signer):
    async def submit_once(attempts, operation):
        if signer == "this task":
            await attempts.replace([b"signed"])
        elif signer == "another process":
            journal.replace_attempts("a", (), [b"signed"])
        raise error

    with pytest.raises(OutcomeUnknown if signer else type(error)) as caught:
        await calls_with(journal, submit_once).send("a")
    if signer:
        assert (caught.value.call_id, caught.value.rejection) == ("a", getattr(error, "code", None))
    else:
        assert caught.value is error


async def test_an_unreadable_journal_cannot_show_that_a_call_is_unsigned(journal, monkeypatch):
    def fail(call_id):
        raise StoreError("disk error")

    monkeypatch.setattr(journal, "get", fail)
    with pytest.raises(OutcomeUnknown, match="disk error"):
        await Calls(None, journal).send("a")


async def test_a_call_that_another_process_has_just_refused_is_not_sent(journal):
    async def submit_once(attempts, operation):
        journal.refuse_unsigned("a", Code.E_CONTRACT + 9)
        await attempts.replace([b"signed"])
        pytest.fail("it was sent")

    with pytest.raises(Declined, match="reason 9"):
        await calls_with(journal, submit_once).send("a")


async def test_a_trial_cannot_refuse_a_call_that_is_signed(journal):
    async def submit_once(attempts, operation):
        raise Unavailable("down")

    journal.replace_attempts("a", (), [b"signed"])
    assert journal.refuse_unsigned("a", Code.E_CONTRACT).executed is None
    with pytest.raises(OutcomeUnknown):
        await calls_with(journal, submit_once, Code.E_CONTRACT).send("a")
