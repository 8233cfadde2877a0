"""Deployed contracts, policies and templates."""

from p2pledger.contracts.parser import translate
from p2pledger.execution.governance import ProposalMade
from p2pledger.health.deployed import catalogue
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.health.deployed.changes import Change, Deploy, Retire
from p2pledger.health.deployed.proposals import ContractAgree, ContractPropose, open_numbers
from p2pledger.health.deployed.readers import ContractReadersSet, OneReader, ReaderGroup
from p2pledger.health.policies.conditions import Condition, ConsentGrantIf
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from tests.releases.chain import Chain, consent
from tests.support.health.deployed_world import AUTHORISATIONS
from tests.support.health.policy_world import TWO_PHYSICIANS, WINDOW, deployment
from tests.support.ledger.ledger import hash32, id16


def _deploy(chain: Chain, name: str, change: Change) -> None:
    proposal, (first, *others) = ContractPropose(name, change), chain.validators
    (number,) = [one.number for one in chain.run(first.account, proposal) if isinstance(one, ProposalMade)]
    for member in others:
        if number in open_numbers(chain.state):
            chain.run(member.account, ContractAgree(number, proposal.digest))


def call_a_contract(chain: Chain) -> None:
    _deploy(chain, "authorisations", Deploy("contract", translate(AUTHORISATIONS.read_text()), 2**20))
    digest = catalogue.deployment_of("authorisations", chain.state).program
    steps = catalogue.program_of(digest, chain.state).functions["ask"].steps
    arguments = encode((id16("case"), chain.lakeside.id, 3, hash32("papers")))
    chain.run(chain.city.account, ContractCall("authorisations", digest, "ask", steps, arguments))


def attach_a_condition(chain: Chain) -> None:
    _deploy(chain, "window", deployment(WINDOW, "template"))
    carol = chain.register("carol")
    chain.run(carol.signing, ConsentGrantIf(consent("conditional", carol.did), Condition("window", (1,))))
    assert chain.ask(chain.people["doctor"], carol.did).is_allowed
    assert chain.ask(chain.people["clerk"], carol.did).decision == Code.E_POLICY


def adopt_and_retire_a_policy(chain: Chain) -> None:
    """Leave no policy in force: gateways would have the node judge every request, which hides their own mistakes."""
    _deploy(chain, "two-physicians", deployment(TWO_PHYSICIANS))
    doctor, ann = chain.people["doctor"], chain.people["ann"]
    assert chain.ask(doctor, ann.did, labels=[id16("sensitive")]).decision == Code.E_POLICY
    _deploy(chain, "two-physicians", Retire())


def use_the_second_language(chain: Chain) -> None:
    """Deploy a program that released clients cannot check, and put its event into the feed that they follow."""
    _deploy(chain, "organs", Deploy("contract", translate(AUTHORISATIONS.with_name("organs.py").read_text()), 2**20))
    digest = catalogue.deployment_of("organs", chain.state).program
    steps = catalogue.program_of(digest, chain.state).functions["add"].steps
    chain.run(chain.city.account, ContractCall("organs", digest, "add", steps, encode((id16("candidate"), "AB", 2))))


def let_staff_read(chain: Chain) -> None:
    chain.run(chain.city.account, ContractReadersSet(ReaderGroup(None, "clerk"), "organs", True))
    chain.run(chain.city.account, ContractReadersSet(OneReader(chain.people["doctor"].did), None, True))
    chain.run(chain.city.account, ContractReadersSet(ReaderGroup(None, "clerk"), "organs", False))
