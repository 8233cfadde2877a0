"""Wrong arguments are refused before a node is asked."""

from datetime import timedelta
from types import SimpleNamespace

import pytest

import p2pledger
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sdk.session import LedgerSession


@pytest.mark.parametrize("wrong", [["labs"], ["ab" * 16], [b"short"], b"p" * 16])
async def test_a_compartment_or_label_must_be_a_handle(wrong):
    session = LedgerSession(SimpleNamespace(person=None), None, None, None)
    with pytest.raises(InvalidInput, match="16-byte handles"):
        await session.grant_consent("physician", purposes=["TREAT"], duration=timedelta(1), compartments=wrong)
    with pytest.raises(InvalidInput, match="16-byte handles"):
        await session.request_access(b"p" * 16, purpose="TREAT", labels=wrong)


def test_the_journal_cannot_be_told_to_forget_early():
    with pytest.raises(InvalidInput, match="journal_days must be from 30"):
        p2pledger.connect(journal_days=29)
