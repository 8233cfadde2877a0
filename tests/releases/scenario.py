"""The story of a chain that release 0.2.0 could found, and that then uses everything of the newest protocol version.

To add an operation or event, add a function to a module in `steps/`, or a new module there. Every public function is a
step: it takes the `Chain`, and runs under the newest protocol version. Modules run in alphabetical order, and their
functions from top to bottom. Steps share the people of `_found`, and should create whoever else they need.
"""

import inspect
import pkgutil
import time
from collections.abc import Callable, Iterator
from importlib import import_module
from pathlib import Path

from msgspec.structs import replace

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.execution.governance import ProposalMade, Propose, ProposeParameters
from p2pledger.execution.proposals import ParametersChange, RulesChange, SeatsChange
from p2pledger.health.identity.credentials import Group
from p2pledger.node.genesis.ceremony import CreatedMember, create_consortium
from p2pledger.primitives import limits
from p2pledger.state.tree_shape import BUCKETS
from tests.releases import steps
from tests.releases.chain import DAY_MS, Chain, consent
from tests.releases.steps.records import report_shares
from tests.support.ledger.ledger import id16

MEMBERS = (("City", "hospital"), ("Lakeside", "hospital"), ("Maker", "manufacturer"), ("Corner", "pharmacy"))
_AGE_MS = 365 * DAY_MS
"""How long ago the chain was founded. The steps must not wait for longer than this."""


def create_members(folder: Path, default_policy: str = "deny") -> list[CreatedMember]:
    """Create the founders' homes, with a genesis of protocol version 2."""
    created_ms = time.time_ns() // 1_000_000 - _AGE_MS
    # The long timeout keeps a busy machine from causing view changes.
    parameters = {"timeout_ms": "8000", "default_policy": default_policy}
    return create_consortium(
        folder, MEMBERS, name="Releases", created_ms=created_ms, base_port=0, parameters=parameters, rules=2
    )


def upgrade(chain: Chain) -> None:
    """Register the first people, and take the chain to the newest protocol version."""
    _found(chain)
    for version in range(3, PROTOCOL_VERSION + 1):
        chain.adopt(Propose(RulesChange(version)))
        assert chain.ask(chain.people["doctor"], chain.people["ann"].did).is_allowed


def play(chain: Chain) -> None:
    """Upgrade the chain, run all steps, let their accesses expire, and start a vote."""
    upgrade(chain)
    for step in _steps():
        step(chain)
    chain.wait(limits.ACCESS_MS_MAX + 2 * limits.ACCESS_KEPT_MS)
    left_open = ParametersChange(replace(chain.founding.parameters, refusals_max=999))
    chain.run(chain.maker.account, Propose(left_open))
    _end_with_an_access(chain)


def lock_out_second_release(chain: Chain) -> None:
    """Continue with the votes whose results release 0.2.0 cannot verify: a deeper tree, then other validators."""
    parameters = chain.charter.parameters.extended
    chain.adopt(ProposeParameters(replace(parameters, tree_depth=7, tree_step=BUCKETS)))
    *staying, leaving = chain.validators
    events = chain.run(leaving.account, Propose(SeatsChange((leaving.card.validator,), ())))
    report_shares(chain)
    chain.get_ready(next(one.number for one in events if isinstance(one, ProposalMade)), staying)
    _end_with_an_access(chain)


def _found(chain: Chain) -> None:
    """Register Ann, a patient who lets everybody read, and her hospital's doctor and clerk."""
    ann = chain.register("ann")
    doctor = chain.employ("doctor", "physician", groups=[Group(id16("emergency ward"), True)])
    chain.employ("clerk", "clerk")
    chain.run(ann.signing, consent("Ann's consent", ann.did))
    assert chain.ask(doctor, ann.did).is_allowed


def _end_with_an_access(chain: Chain) -> None:
    """End with an event that every release knows, so that a subscriber can tell when it has had them all."""
    assert chain.ask(chain.people["doctor"], chain.people["ann"].did).is_allowed
    chain.wait()
    chain.wait()
    assert chain.now_ms < time.time() * 1_000, "the steps have waited for too long"


def _steps() -> Iterator[Callable[[Chain], None]]:
    for name in sorted(one.name for one in pkgutil.iter_modules(steps.__path__)):
        module = import_module(f"{steps.__name__}.{name}")
        for function in vars(module).values():
            if inspect.isfunction(function) and function.__module__ == module.__name__ and function.__name__[0] != "_":
                yield function
