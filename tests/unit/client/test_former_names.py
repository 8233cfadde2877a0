"""The released names of `LedgerClient`'s methods pass every argument on to the current ones."""

import inspect
from unittest.mock import create_autospec

import pytest

from p2pledger.client import LedgerClient

pytestmark = pytest.mark.slow

CURRENT = {
    "told": "ask_unverified",
    "alike": "ask_agreed",
    "patiently": "ask_with_retry",
    "learn_charters": "update_epochs",
    "standing": "whoami",
    "guarding": "guardian_status",
    "know_names": "load_member_names",
    "judge": "check_release",
    "stands": "recheck_access",
    "once_proven": "cached_state",
}


@pytest.mark.parametrize(("former", "current"), CURRENT.items())
async def test_a_former_name_calls_the_current_method(former, current):
    client = create_autospec(LedgerClient, instance=True)
    method = getattr(LedgerClient, former)
    arguments = {name: object() for name in inspect.signature(method).parameters if name != "self"}
    result = await method(client, **arguments)
    getattr(client, current).assert_awaited_once_with(**arguments)
    assert result is getattr(client, current).return_value or inspect.signature(method).return_annotation is None
