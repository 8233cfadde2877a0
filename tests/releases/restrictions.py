"""Every way in which a record can be closed to a reader who was allowed to see it. Add a row for each new kind.

Each row gets a patient of its own, who first lets everybody read both her records. The row's function then closes the
records in `hides`. The restricted record differs from the ordinary one in every respect that a consent can name.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

import trio

from p2pledger.custodian.ingest.seal import Handles
from p2pledger.execution.governance import ProposalMade
from p2pledger.health import state_keys
from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.consent.contracts import ConsentGrant, ConsentRevoke, PolicyException, role_handle
from p2pledger.health.consent.proxies import ProxyGrant
from p2pledger.health.consent.proxy_limits import ProxyLimit
from p2pledger.health.consent.restrictions import ChartPart, NamedReader, PermissionGrant, Restrict
from p2pledger.health.deployed.proposals import ContractAgree, ContractPropose
from p2pledger.health.enrolment.merges import PatientMerge
from p2pledger.health.enrolment.paper import PaperConsent
from p2pledger.health.identity.credentials import Credential
from p2pledger.health.policies.conditions import Condition, ConsentGrantIf
from p2pledger.primitives.codec import Record, decode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.records.manifest import encounter_name
from p2pledger.wallet.consents import events_of
from p2pledger.wallet.enrolment import enrol_patients
from p2pledger.wallet.keyring import PersonKeys
from tests.releases.chain import FOREVER_MS, Chain, consent
from tests.releases.hospital import Hospital
from tests.support import consents as fhir
from tests.support.health.policy_world import TWO_PHYSICIANS, deployment
from tests.support.ledger.ledger import hash32, id16

ORDINARY, RESTRICTED = "ordinary", "restricted"
BOTH = frozenset({ORDINARY, RESTRICTED})
ONE = frozenset({RESTRICTED})


@dataclass
class Case:
    """One patient, and what it takes to restrict her chart on the running chain."""

    name: str
    chain: Chain
    """The scenario, for its members and people. It no longer grows."""
    ledger: Any
    hospital: Hospital
    patient: PersonKeys
    reader: bytes = b""
    """The did under which the gateways ask for the doctor."""

    async def submit(self, sender: SigningKey, *operations: Record, cosigners: tuple[SigningKey, ...] = ()) -> Any:
        return await self.ledger.as_account(sender).submit(*operations, cosigners=cosigners)

    def terms(self, what: str, **changes: Any) -> ConsentGrant:
        """Return a consent of this patient that permits everything, apart from `changes`."""
        return consent(f"{what} of {self.name}", **{"pid": self.patient.did} | changes)

    async def on_paper(self, terms: ConsentGrant) -> None:
        clerk = self.chain.people["clerk"]
        form = PaperConsent(terms, clerk.did, hash32("scan"))
        await self.submit(self.chain.city.account, form, cosigners=(clerk.signing,))

    async def replace_permission(self, *operations: Record) -> None:
        ending = ConsentRevoke(self.terms("permission").consent_id, "withdrawn")
        await self.submit(self.patient.signing, ending, *operations)

    def handle(self, kind: Any, name: str) -> tuple[bytes]:
        return (Handles(self.chain.city.wallet.custodian, self.patient.did).of(kind, name),)


Impose = Callable[[Case], Awaitable[None]]


@dataclass(frozen=True)
class Restriction:
    impose: Impose
    hides: frozenset[str]
    is_on_paper: bool = False
    """Whether the patient has no wallet, so that the hospital enrols her and records her permission."""
    is_emergency: bool = False
    """Whether the doctor breaks the glass."""
    is_for_everybody: bool = False
    """Whether it also applies to the other rows' patients, so that it has to come last."""
    spares_open_accesses: bool = False
    """Whether it applies to new accesses only. A vault gateway uses one access for a quarter of an hour."""
    default_policy: str = "deny"
    """The default policy of the chain on which it is tried."""


def chart(name: str) -> list[dict[str, Any]]:
    """Return the resources of a patient. Each observation has a text by which it is recognised in any answer."""
    subject = {"reference": f"Patient/{name}"}
    resources: list[dict[str, Any]] = [{"resourceType": "Patient", "id": name}]
    for which, category, day in ((ORDINARY, "vital-signs", "2024-03-01"), (RESTRICTED, "laboratory", "2020-05-01")):
        system = "http://terminology.hl7.org/CodeSystem/observation-category"
        own = {"id": f"{name}-{which}", "subject": subject}
        visit = {"status": "finished", "class": {"code": "AMB"}, "period": {"start": day, "end": day}}
        observation = {
            "status": "final",
            "category": [{"coding": [{"system": system, "code": category}]}],
            "code": {"text": f"the {which} record"},
            "effectiveDateTime": day,
            "encounter": {"reference": f"Encounter/{name}-{which}"},
            "performer": [{"reference": f"Practitioner/{which}"}],
        }
        resources += [
            {"resourceType": "Encounter", **own, **visit},
            {"resourceType": "Observation", **own, **observation},
        ]
    label = {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "PSY"}
    resources[-1]["meta"] = {"security": [label]}
    return resources


def shown_in(body: bytes) -> frozenset[str]:
    """Return the records whose text appears anywhere in an answer."""
    return frozenset(which for which in BOTH if f"the {which} record".encode() in body)


def _limited(limits: Callable[[Case], dict[str, Any]]) -> Impose:
    return lambda case: case.replace_permission(case.terms("limited", **limits(case)))


def _except(scope: Callable[[Case], dict[str, Any]]) -> Impose:
    return _limited(lambda case: {"exceptions": (PolicyException(**scope(case)),)})


async def _exclude_a_record(case: Case) -> None:
    """Import a FHIR Consent, because a request names its records only if the consent's card says that it must."""
    record = f"Observation/{case.name}-{RESTRICTED}"
    provision = fhir.permit(fhir.deny(**fhir.data("instance", record)))
    await case.replace_permission()
    await trio.to_thread.run_sync(case.hospital.import_consent, case.name, case.patient.did, provision, record)


async def _block(case: Case, kind: Any, handle: bytes) -> None:
    await case.submit(
        case.patient.signing, ReaderBlock(id16(case.name), case.patient.did, "patient", kind, handle, FOREVER_MS)
    )


async def _readers_group(case: Case) -> bytes:
    data = await case.ledger.current(state_keys.credential(case.reader, "physician"))
    return decode(Credential, data, len(data)).groups[0].handle


async def _block_a_group(case: Case) -> None:
    await _block(case, "group", await _readers_group(case))


async def _object_as_a_duplicate(case: Case) -> None:
    city, duplicate = case.chain.city, id16(f"duplicate of {case.name}")
    await case.submit(city.account, enrol_patients(city.wallet.custodian, [duplicate]))
    await case.on_paper(case.terms("objection", pid=duplicate, base="deny"))
    await case.submit(city.account, PatientMerge(case.patient.did, duplicate))


async def _attach_a_condition(case: Case) -> None:
    await case.replace_permission(ConsentGrantIf(case.terms("conditional"), Condition("window", (0,))))


async def _adopt_a_policy(case: Case) -> None:
    proposal, (first, *others) = ContractPropose("second-opinion", deployment(TWO_PHYSICIANS)), case.chain.validators
    receipt = await case.submit(first.account, proposal)
    (number,) = [one.number for one in events_of(receipt.executed) if isinstance(one, ProposalMade)]
    for member in others:
        await case.submit(member.account, ContractAgree(number, proposal.digest))


def _restrict(fields: Callable[[Case], dict[str, Any]]) -> Impose:
    async def impose(case: Case) -> None:
        restriction = Restrict(id16(case.name), case.patient.did, "patient", 0, FOREVER_MS, **fields(case))
        await case.submit(case.patient.signing, restriction)

    return impose


async def _restrict_a_group(case: Case) -> None:
    group = NamedReader("group", await _readers_group(case))
    await _restrict(lambda _: {"readers": (group,)})(case)


def _close(part: Callable[[Case], ChartPart]) -> Impose:
    return _restrict(lambda case: {"parts": (part(case),)})


def _visit(case: Case) -> tuple[bytes]:
    return case.handle("encounter", encounter_name(f"{case.name}-{RESTRICTED}"))


async def _limit_the_proxy_who_permits(case: Case) -> None:
    """Replace her permission with a proxy's, which opens no sensitive records once that proxy is limited."""
    pid, proxy = case.patient.did, case.chain.people["father"]
    appointment = ProxyGrant(pid, proxy.did, "attorney", ("consent",), 0, FOREVER_MS, hash32("power of attorney"))
    await case.submit(case.patient.signing, appointment)
    await case.submit(proxy.signing, case.terms("proxy's permission", capacity="proxy"))
    await case.replace_permission(ProxyLimit(pid, proxy.did, "withheld"))


async def _restrict_as_a_duplicate(case: Case) -> None:
    city, duplicate = case.chain.city, case.chain.wallet(f"duplicate of {case.name}").at(case.chain.city.id)
    await case.submit(duplicate.signing, duplicate.registration("patient", bytes(32)), cosigners=(city.account,))
    await case.submit(duplicate.signing, Restrict(id16(case.name), duplicate.did, "patient", 0, FOREVER_MS))
    await case.submit(city.account, PatientMerge(case.patient.did, duplicate.did))


async def _permit_instead_of_the_default(case: Case) -> None:
    await _restrict(lambda _: {"against": "default"})(case)
    await case.submit(case.patient.signing, PermissionGrant(case.terms("permission")))


def _under_default(impose: Impose, hides: frozenset[str]) -> Restriction:
    """Return a row for a chain whose default policy shows ordinary records. Its patient has no permission."""
    return Restriction(impose, hides, default_policy="basic-normal")


async def _nothing(_: Case) -> None:
    pass


RESTRICTIONS = {
    "none": Restriction(_nothing, frozenset()),
    "revocation": Restriction(lambda case: case.replace_permission(), BOTH),
    "refusal": Restriction(_limited(lambda _: {"base": "deny"}), BOTH),
    "ended": Restriction(_limited(lambda _: {"valid_to_ms": 1}), BOTH),
    "other-purpose": Restriction(_limited(lambda _: {"purposes": ("HRESCH",)}), BOTH),
    "other-reader": Restriction(_limited(lambda _: {"actor_commits": (hash32("somebody else"),)}), BOTH),
    "nothing-sensitive": Restriction(_limited(lambda _: {"labels": ()}), ONE),
    "only-a-period": Restriction(_limited(lambda _: {"months": (202401, 202412)}), ONE),
    "only-a-class": Restriction(_limited(lambda case: {"classes": case.handle("class", "vital-signs")}), ONE),
    "except-a-label": Restriction(_except(lambda case: {"labels": case.handle("label", "PSY")}), ONE),
    "except-a-period": Restriction(_except(lambda _: {"months": (202001, 202012)}), ONE),
    "except-a-class": Restriction(_except(lambda case: {"classes": case.handle("class", "laboratory")}), ONE),
    "except-a-record": Restriction(_exclude_a_record, ONE),
    # Without the consent's card, a gateway names no records in its requests, so any record could be the excluded one.
    "except-an-unknown-record": Restriction(_except(lambda _: {"records": (id16("a record"),)}), BOTH),
    "except-an-author": Restriction(
        _except(lambda case: {"authors": case.handle("author", f"Practitioner/{RESTRICTED}")}), ONE
    ),
    "except-a-visit": Restriction(_except(lambda case: {"encounters": _visit(case)}), ONE),
    "blocked-person": Restriction(lambda case: _block(case, "person", case.reader), BOTH),
    "blocked-group": Restriction(_block_a_group, BOTH),
    "blocked-hospital": Restriction(lambda case: _block(case, "organisation", case.chain.city.id), BOTH),
    "paper-objection": Restriction(
        lambda case: case.on_paper(case.terms("objection", base="deny")), BOTH, is_on_paper=True
    ),
    "duplicates-objection": Restriction(_object_as_a_duplicate, BOTH),
    "no-emergency-access": Restriction(_limited(lambda _: {"btg": "never"}), BOTH, is_emergency=True),
    "condition": Restriction(_attach_a_condition, BOTH),
    "restricted-chart": Restriction(_restrict(lambda _: {}), BOTH),
    "restricted-label": Restriction(_close(lambda case: ChartPart(labels=case.handle("label", "PSY"))), ONE),
    "restricted-visit": Restriction(_close(lambda case: ChartPart(encounters=_visit(case))), ONE),
    "restricted-role": Restriction(
        _restrict(lambda _: {"readers": (NamedReader("role", role_handle("physician")),)}), BOTH
    ),
    "restricted-person": Restriction(_restrict(lambda case: {"readers": (NamedReader("person", case.reader),)}), BOTH),
    "restricted-group": Restriction(_restrict_a_group, BOTH),
    "restricted-hospital": Restriction(
        _restrict(lambda case: {"readers": (NamedReader("organisation", case.chain.city.id),)}), BOTH
    ),
    "restricted-purpose": Restriction(_restrict(lambda _: {"purposes": ("TREAT",)}), BOTH),
    "restricted-by-condition": Restriction(_restrict(lambda _: {"condition": Condition("window", (0,))}), BOTH),
    "duplicates-restriction": Restriction(_restrict_as_a_duplicate, BOTH),
    "only-the-default": _under_default(_nothing, ONE),
    "default-off": _under_default(_restrict(lambda _: {"against": "default"}), BOTH),
    "default-off-but-permitted": Restriction(
        _permit_instead_of_the_default, frozenset(), spares_open_accesses=True, default_policy="basic-normal"
    ),
    "default-but-not-this-person": _under_default(
        _restrict(lambda case: {"readers": (NamedReader("person", case.reader),)}), BOTH
    ),
    "limited-proxy": Restriction(_limit_the_proxy_who_permits, ONE),
    "policy": Restriction(_adopt_a_policy, ONE, is_for_everybody=True, spares_open_accesses=True),
}
