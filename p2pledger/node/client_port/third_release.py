"""Recognise the programs that release 0.3.0 cannot check, and the patients about whom it must not decide alone.

Its gateway evaluates consents itself while there is no quorum. If it is told that a policy applies, it has its node
judge every request instead, and shows nothing while no node answers. So a node says that about every patient who has
a restriction that the gateway would miss.
"""

from p2pledger.contracts.tree import is_first_language
from p2pledger.health.consent import blocks
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.consent.contracts import ActorOpening, actor_commit
from p2pledger.health.deployed import keys as deployed_keys
from p2pledger.health.identity import directory
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.state.view import StateView

VERSION = 3
"""The newest protocol version of release 0.3.0."""


def require_known_language(key: bytes, state: StateView) -> None:
    """Raise Rejected if this is the key of a program that release 0.3.0 would take for a malformed one."""
    program = state.get(key) if key[:1] == deployed_keys.PROGRAM else None
    if program is not None and not is_first_language(program):
        raise Rejected(
            Code.E_UNKNOWN_KIND,
            "p2pledger 0.3.0 cannot read this contract, because it uses version 2 of the contract language; "
            "upgrade this program to 0.4.0 or later",
        )


def would_miss_a_restriction(pid: bytes, state: StateView) -> bool:
    """Return whether this identity of a patient has such a restriction. Add each new kind here."""
    return _may_block_a_group(pid, state)


def _may_block_a_group(pid: bytes, state: StateView) -> bool:
    """Return whether a block may name a group, such as a ward. The gateway knows only a reader's personal group.

    A block does not say which kind of actor it names, but that of a person usually has a second name: that group.
    """
    if not blocks.has_blocks(pid, state):
        return False
    held = (one for one in consent_contracts.load_all(pid, state) if blocks.is_block(one) and one.revoked is None)
    named = {one.terms.actor_commits[0] for one in held if len(one.terms.actor_commits) == 1}
    members = (ActorOpening(blocks.BLOCK_MARK, "organisation", one.id) for one in directory.organisations(state))
    return bool(named.difference(map(actor_commit, members)))
