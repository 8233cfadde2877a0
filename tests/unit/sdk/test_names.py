"""`import p2pledger` stays cheap, and the two clients stay alike."""

import inspect
import subprocess
import sys

import pytest

import p2pledger
from p2pledger import aio, sdk
from p2pledger.sdk.session import ContractSession, LedgerSession


def methods(kind):
    return {name for name in vars(kind) if not name.startswith("_")}


def test_importing_the_package_loads_nothing_else():
    program = "import sys; before = set(sys.modules); import p2pledger; print(*set(sys.modules) - before)"
    assert subprocess.check_output([sys.executable, "-c", program], text=True).split() == ["p2pledger"]


def test_the_package_exports_the_librarys_names_and_no_others():
    assert [getattr(p2pledger, name).__name__ for name in sdk.__all__] == sdk.__all__
    assert not hasattr(p2pledger, "Nothing")


@pytest.mark.parametrize(("name", "session"), [("Ledger", LedgerSession), ("Contract", ContractSession)])
def test_both_clients_have_every_method_with_the_same_parameters(name, session):
    kinds = getattr(p2pledger, name), getattr(aio, name)
    assert methods(session) <= methods(kinds[0]) == methods(kinds[1])
    for method in methods(kinds[0]):
        blocking, awaitable = (inspect.signature(getattr(kind, method)).parameters for kind in kinds)
        assert list(blocking) == list(awaitable)
