"""`PlainApplication`: what a table of contracts gets from the ledger, and which mistakes are refused."""

from copy import deepcopy

import pytest

from examples.application.counters import Counters, Move, Moves, balance
from p2pledger.chain.genesis import Parameters
from p2pledger.execution.contract import Call, Outcome
from p2pledger.execution.plain import OpenAccount, PlainApplication
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Rejected
from p2pledger.sim import draw, run_plan
from p2pledger.sim.consortium import found, seeded_key
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING

CONSORTIUM = found(4, Parameters())
MEMBER, USER = CONSORTIUM.accounts[0].public, seeded_key("user").public


class Write(Record, frozen=True, tag=1):
    key: bytes


class Untagged(Record, frozen=True):
    pass


def call_by(author: bytes) -> Call:
    return Call(CONSORTIUM.founding.chain, 1, 0, bytes(32), author, ())


def founded(application: PlainApplication) -> Overlay:
    state = Overlay(NOTHING)
    state.apply(application.genesis_writes(CONSORTIUM.founding))
    return state


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\x91\x91\x2e",
        encode(()),
        encode((Move(0, 8, 1),)),
        encode((Move(0, 1, 1),) * (limits.OPERATIONS_MAX + 1)),
    ],
)
def test_anything_but_known_operations_is_rejected(data: bytes) -> None:
    with pytest.raises(Rejected) as caught:
        Counters().decode(data)
    assert caught.value.code == Code.E_FORMAT


def test_a_copy_decodes_and_executes_on_the_initial_state() -> None:
    application = deepcopy(Counters())
    state = founded(application)
    (operation,) = application.decode(encode((Move(0, 1, 5),)))
    state.apply(application.execute(operation, call_by(MEMBER), state).writes)
    assert (balance(0, state), balance(1, state)) == (999_995, 1_000_005)


def test_only_members_open_accounts_and_users_do_not_become_members() -> None:
    application = Counters()
    state = founded(application)
    assert not application.may_send(USER, state)
    state.apply(application.execute(OpenAccount(USER), call_by(MEMBER), state).writes)
    assert application.may_send(USER, state) and application.organisation_of(USER, state) is None
    for key, author, code in ((USER, MEMBER, Code.E_DUP), (seeded_key("other").public, USER, Code.E_ROLE)):
        with pytest.raises(Refused) as caught:
            application.execute(OpenAccount(key), call_by(author), state)
        assert caught.value.code == code


@pytest.mark.parametrize("key", [b"", b"\x01" + USER, b"\x09", b"\xfe" + USER])
def test_a_contract_cannot_write_accounts_members_or_validators(key: bytes) -> None:
    application = PlainApplication("writer", {Write: lambda operation, call, state: Outcome({operation.key: b"x"})})
    with pytest.raises(AssertionError, match="0x10 to 0xFD"):
        application.execute(Write(key), call_by(MEMBER), founded(application))


@pytest.mark.parametrize(
    ("name", "kinds", "words"),
    [
        ("", [Write], "1 to 80 printable"),
        ("a\nb", [Write], "1 to 80 printable"),
        ("a", [Untagged], "needs a number from 1 to 99"),
        ("a", [OpenAccount], "needs a number from 1 to 99"),
        ("a", [Write, Move], "both have the tag 1"),
        ("a", [dict], "must be a subclass"),
    ],
)
def test_a_bad_name_or_operation_is_refused_at_once(name: str, kinds: list[type], words: str) -> None:
    with pytest.raises(InvalidInput, match=words):
        PlainApplication(name, dict.fromkeys(kinds, print))


@pytest.mark.slow
def test_the_example_survives_the_simulator() -> None:
    assert min(run_plan(draw(3, 4, "nasty", 8), Moves()).heights) > 0
