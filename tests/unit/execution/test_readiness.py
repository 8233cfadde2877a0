"""Nodes say by themselves that they are ready, when their word is taken and not before."""

from p2pledger.execution import readiness
from p2pledger.execution.contract import Call
from p2pledger.execution.governance import Ready
from p2pledger.execution.proposals import RulesChange
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey, Height, Millis, TransactionId
from tests.support.ledger.ledger import key
from tests.support.ledger.members import NAMES, Members, removal


def owed(members: Members, name: str, rules_known: int = 2) -> list[Ready]:
    call = Call(
        members.chain,
        Height(members.height + 1),
        Millis(members.now_ms),
        TransactionId(bytes(32)),
        AccountKey(key(f"node of {name}").public),
        (),
    )
    return list(readiness.owed(members.application, call, members.state, rules_known))


def test_a_node_is_asked_once_its_members_agree() -> None:
    """Not the one that goes, nor one that has spoken."""
    members = Members(*NAMES[:4])
    assert members.propose("Berg", removal("Wald")) == Code.OK
    assert owed(members, "Berg") == []
    assert [members.vote(name) for name in ("Tal", "See")] == [Code.OK, Code.OK]
    assert owed(members, "Berg") == owed(members, "Tal") == [Ready(1)]
    assert owed(members, "Wald") == []
    assert members.ready("Berg") == Code.OK
    assert owed(members, "Berg") == []


def test_a_node_promises_only_rules_that_its_program_knows() -> None:
    """Else the chain would go on without it."""
    members = Members(*NAMES[:4])
    assert members.propose("Berg", RulesChange(2)) == Code.OK
    assert [members.vote(name) for name in ("Tal", "See")] == [Code.OK, Code.OK]
    members.now_ms += limits.PROPOSAL_NOTICE_MS
    assert owed(members, "Berg", rules_known=1) == []
    assert owed(members, "Berg", rules_known=2) == [Ready(1)]
