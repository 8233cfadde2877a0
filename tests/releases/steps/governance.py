"""Organisations, proposals, addresses, evidence and pruning. `scenario.py` has the votes that change the epoch."""

from msgspec.structs import replace

from p2pledger.chain.addresses import Addresses, Endpoint
from p2pledger.chain.statement import BlockStatement, signing_bytes
from p2pledger.execution.addresses import AddressesPublish
from p2pledger.execution.evidence import ValidatorEvidence
from p2pledger.execution.governance import CastVote, Propose
from p2pledger.execution.proposals import ParametersChange
from p2pledger.health.identity import membership
from p2pledger.health.identity.directory import OrganisationRegister
from p2pledger.health.identity.organisation_proposals import OrganisationPropose
from p2pledger.health.pruning import Prune
from p2pledger.health.vitals import VitalsAnchor
from p2pledger.primitives import limits
from tests.releases.chain import Chain
from tests.support.ledger.ledger import hash32, id16, key


def admit_suspend_and_rekey_an_organisation(chain: Chain) -> None:
    (first, *others), insurer = [one.account for one in chain.members], id16("insurer")
    old, rotated, new = (key(f"{which} key of the insurer") for which in ("first", "second", "third"))
    chain.run(
        first, OrganisationRegister(insurer, "Mutual", "insurer", old.public, hash32("1")), cosigners=[*others, old]
    )
    chain.run(old, membership.OrganisationKeyRotate(rotated.public, hash32("2")), cosigners=[rotated])
    chain.run(first, membership.OrganisationSuspend(insurer), cosigners=others)
    chain.run(first, membership.OrganisationRekey(insurer, new.public, hash32("3")), cosigners=[*others, new])
    chain.run(first, membership.OrganisationResume(insurer), cosigners=others)
    for voter in (first, *others[:2]):
        chain.run(voter, OrganisationPropose(membership.OrganisationSuspend(insurer)))


def propose_and_withdraw(chain: Chain) -> None:
    change = ParametersChange(replace(chain.charter.parameters, refusals_max=1_000))
    made = chain.run(chain.lakeside.account, Propose(change))[0]
    chain.run(chain.lakeside.account, CastVote(made.number, False))


def publish_an_address(chain: Chain) -> None:
    addresses = Addresses(gateway=Endpoint.parse("127.0.0.1:8443"))
    member = chain.lakeside
    chain.run(member.account, AddressesPublish(member.card.node, addresses), cosigners=[member.node])


def report_an_equivocation(chain: Chain) -> None:
    faulty = chain.pharmacy
    signed = []
    for block in ("one", "another"):
        statement = BlockStatement("prepare", 0, 0, 1, hash32(block))
        signed += [statement, faulty.consensus.sign(signing_bytes(statement, chain.id, faulty.card.validator))]
    chain.run(chain.city.node, ValidatorEvidence(faulty.card.validator, *signed))


def prune(chain: Chain) -> None:
    """Approve a pruning that finds nothing, because the nodes have to execute every block again."""
    while chain.height <= limits.PRUNE_DISTANCE_HEIGHTS:
        chain.wait()
    first, *others = (one.account for one in chain.members)
    chain.run(first, Prune(1, (VitalsAnchor.__struct_config__.tag,), None), cosigners=others)
