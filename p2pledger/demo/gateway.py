"""The gateway demo: four members, and two hospitals with their FHIR servers and gateways, read as one chart.

This is for demonstrations only: one machine holds all keys, and anybody who can read the folder gets the tokens.
"""

import dataclasses
import secrets
import tempfile
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx2
import trio
from anycorn.config import Config as ServerConfig
from msgspec.structs import replace
from starlette.applications import Starlette

from p2pledger.client.ledger import open_ledger
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.service.database import open_tables
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.issuer import Issuer
from p2pledger.demo.participants import MEMBERS, PATIENCE_S, A, B, now_ms
from p2pledger.demo.ports import reserve_any
from p2pledger.demo.r4_server import BASE, R4Server, sample
from p2pledger.demo.service import vault_service
from p2pledger.gateway.config import LimitsSection, VaultsSection, load_config
from p2pledger.gateway.folder import Addresses, create
from p2pledger.gateway.serve import run
from p2pledger.gateway.sources.remote import RemoteGateway
from p2pledger.gateway.wiring import GatewaySetup, open_custodian_client, store_consent_cards
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Rejected, Unavailable
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.service.http.server import serve_at
from p2pledger.wallet.consents import ConsentCard, Scope, grant_consent
from p2pledger.wallet.keyring import Wallet

OPEN, CLOSED = "Fidel_Bins", "Trenton_Turner"
"""Two sample patients. The first lets the hospital's staff read his non-sensitive records; the second does not."""
DOCTOR, PATIENT = "dr-weber", "patient"
RULES = {"heartbeat_ms": 1_000, "checkpoint_interval": 2}
"""Genesis parameters that make proofs available within seconds. The defaults suit a long-running chain."""
_SSN, _ID_ELSEWHERE, _WARD = "http://hl7.org/fhir/sid/us-ssn", "4711", "ward-7"
_LIMITS = LimitsSection(request_s=50, decision_s=10, upstream_s=30)
"""One machine runs everything, and may be slow."""
_TOKEN_S = 12 * 3600
Say = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class Example:
    """A sample request, and what it demonstrates."""

    who: str
    """The person whose token is sent."""
    path: str
    status: int
    shows: str
    contains: str = ""
    """Text that the response must have."""


async def try_out(say: Say, *, once: bool = False, vault: bool = False) -> None:
    """Run the demo until Ctrl-C or, with `once`, until the examples have been tried. Raises Unavailable.

    With `vault`, the gateway serves records from the hospital's encrypted vault instead of a FHIR server.
    """
    with tempfile.TemporaryDirectory(prefix="p2pledger-gateway-") as name:
        folder = Path(name)
        place = "its vault" if vault else "its FHIR server"
        say(
            f"Starting a consortium of four members on this machine. One hospital runs the gateway in front of {place}…"
        )
        with Cluster.create(folder / "consortium", MEMBERS, params=RULES) as cluster:
            await cluster.start()
            await cluster.wait_ready()
            async with hospital(cluster, folder, vault=vault) as (url, examples):
                await _show(say, folder, url, examples)
                if not once:
                    say("\nPress Ctrl-C to stop the demo and remove its files.")
                    await trio.sleep_forever()


async def _show(say: Say, folder: Path, url: str, examples: list[Example]) -> None:
    """Send each sample request, check the response, and print the equivalent curl command."""
    async with httpx2.AsyncClient(timeout=60) as http:
        for example in examples:
            name, _, value = (folder / example.who).read_text().strip().partition(": ")
            with trio.fail_after(PATIENCE_S):
                while True:
                    answer = await http.get(f"{url}/{example.path}", headers={name: value})
                    if answer.status_code != example.status:
                        raise Unavailable(
                            f"{example.path} returned status {answer.status_code} instead of {example.status}: "
                            f"{answer.text[:500]}"
                        )
                    if answer.json().get("total") != 0 and example.contains in answer.text:
                        break
                    await trio.sleep(0.2)  # the log can only be proven after the next checkpoint
            say(f"\n# {example.shows}\ncurl -H @{folder / example.who} '{url}/{example.path}'")


@asynccontextmanager
async def hospital(cluster: Cluster, folder: Path, *, vault: bool) -> AsyncIterator[tuple[str, list[Example]]]:
    """Start the demo hospital's systems and FHIR gateway, and yield the gateway's URL and the sample requests."""
    behind, wallets = R4Server(), {name: Wallet(secrets.token_bytes(32)) for name in (OPEN, CLOSED)}
    patients = {str(behind.load(sample(name))): wallet for name, wallet in wallets.items()}
    async with trio.open_nursery() as nursery:
        for resource in _ward(patients):
            behind.put(resource)
        upstream = await served(nursery, behind.app()) + BASE
        port = await free_port()
        issuer = Issuer(f"http://127.0.0.1:{port}/r4")
        issuer.url = await served(nursery, issuer.app())
        consenting, own = next(iter(patients)), folder / "gateway"
        account = _create(cluster, A, own, Addresses(issuer.audience, upstream, issuer.url, "set below", "set below"))
        card = await _enter(cluster, A, upstream, patients)
        with vault_service(cluster, A, f"fhir={account.hex()}") as service:
            async with _second_hospital(
                cluster, folder / "second", issuer, behind, consenting, patients[consenting]
            ) as second:
                setup = dataclasses.replace(_setup(cluster, A, own, port, await service.address()), remotes=[second])
                await store_consent_cards(setup, [card])
                if vault:
                    setup = await _with_records_in_vault(setup, upstream, patients)
                await nursery.start(run, setup)
                _write_tokens(folder, issuer, consenting)
                yield issuer.audience, _examples(*patients, has_lists=not vault)
                nursery.cancel_scope.cancel()


def _create(cluster: Cluster, member: str, folder: Path, where: Addresses) -> bytes:
    """Create a member's gateway folder and staff list, and return the gateway's account key."""
    layout = cluster.member(member).layout
    (layout.root / "staff.csv").write_text(f"subject,role,until\n{DOCTOR},physician,\n")
    return create(folder, where, layout.genesis.read_bytes(), cluster.wallet(member).organisation)


@asynccontextmanager
async def _second_hospital(
    cluster: Cluster, folder: Path, issuer: Issuer, first: R4Server, patient: str, wallet: Wallet
) -> AsyncIterator[RemoteGateway]:
    """Run a second hospital, where this patient has another id, and yield how the first hospital reads from it."""
    behind, port = R4Server(), await free_port()
    for resource in _visit_elsewhere(first.records["Patient", patient].resource):
        behind.put(resource)
    async with trio.open_nursery() as nursery:
        upstream, base = await served(nursery, behind.app()) + BASE, f"http://127.0.0.1:{port}/r4"
        account = _create(cluster, B, folder, Addresses(base, upstream, issuer.url, "set below", "set below"))
        card = await _enter(cluster, B, upstream, {_ID_ELSEWHERE: wallet})
        with vault_service(cluster, B, f"fhir={account.hex()}") as service:
            welcome = frozenset({cluster.wallet(A).organisation})
            setup = dataclasses.replace(_setup(cluster, B, folder, port, await service.address()), welcome=welcome)
            await store_consent_cards(setup, [card])
            await nursery.start(run, setup)
            yield RemoteGateway("second", setup.card.organisation, base, "", B, is_merged=True, identifiers=(_SSN,))
            nursery.cancel_scope.cancel()


def _ward(patients: Iterable[str]) -> Iterator[dict[str, Any]]:
    """Yield a ward, and a current stay on it for each patient."""
    yield {"resourceType": "Location", "id": _WARD, "name": "Ward 7"}
    for number, patient in enumerate(patients, 1):
        yield {
            "resourceType": "Encounter",
            "id": f"stay-{number}",
            "status": "in-progress",
            "class": {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "IMP"},
            "subject": {"reference": f"Patient/{patient}"},
            "location": [{"location": {"reference": f"Location/{_WARD}"}}],
        }


def _visit_elsewhere(patient: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the second hospital's records of a patient: it shares only his social security number with the first."""
    number = [one for one in patient["identifier"] if one["system"] == _SSN]
    person = {"identifier": number, "name": patient["name"], "birthDate": patient["birthDate"]}
    active = {"system": "http://terminology.hl7.org/CodeSystem/allergyintolerance-clinical", "code": "active"}
    allergy = {
        "clinicalStatus": {"coding": [active]},
        "code": {"coding": [{"system": "http://snomed.info/sct", "code": "91936005"}], "text": "Allergy to penicillin"},
        "patient": {"reference": f"Patient/{_ID_ELSEWHERE}"},
        "recordedDate": "2025-07-14",
    }
    return [
        {"resourceType": "Patient", "id": _ID_ELSEWHERE, **person},
        {"resourceType": "AllergyIntolerance", "id": "1", **allergy},
    ]


def _write_tokens(folder: Path, issuer: Issuer, patient: str) -> None:
    """Write each token to a file, as a header that curl can read."""
    tokens = {
        DOCTOR: issuer.token(DOCTOR, for_s=_TOKEN_S),
        PATIENT: issuer.token(PATIENT, "patient/*.rs", for_s=_TOKEN_S, fhirUser=f"Patient/{patient}"),
    }
    for who, token in tokens.items():
        (folder / who).write_text(f"Authorization: Bearer {token}\n")


def _examples(consents: str, does_not: str, *, has_lists: bool) -> list[Example]:
    """Return the sample requests, given the ids of the patient who consents and the one who does not."""
    ward = Example(
        DOCTOR,
        f"Encounter?location=Location/{_WARD}&status=in-progress&_include=Encounter:patient",
        200,
        "The doctor lists a ward. Both patients are on it, but only the one who has consented is shown and counted. "
        "Every list has a tag which says that patients may be left out",
        "stay-1",
    )
    return [
        Example(
            DOCTOR,
            f"AllergyIntolerance?patient={consents}",
            200,
            f"The doctor reads the allergies of a patient of two hospitals, who has consented at both. The one to "
            f"penicillin comes from {B}. Each hospital logs the access first",
            "Allergy to penicillin",
        ),
        Example(
            DOCTOR,
            f"Patient/{consents}/$summary",
            200,
            "The doctor gets an International Patient Summary from the records of both hospitals",
            "Allergy to penicillin",
        ),
        Example(
            DOCTOR,
            f"AllergyIntolerance?patient={does_not}",
            403,
            "Another patient has not consented, so the doctor is refused. The refusal is logged too",
        ),
        *([ward] if has_lists else []),
        Example(
            PATIENT,
            f"AuditEvent?patient={consents}",
            200,
            "The first patient sees who asked for his records, verified against the ledger",
        ),
    ]


def _setup(cluster: Cluster, member: str, own: Path, port: int, office: VaultAddress) -> GatewaySetup:
    """Return the setup of a gateway that prefers its member's node."""
    config = replace(load_config(own), listen=f"127.0.0.1:{port}", ops_listen="127.0.0.1:0", limits=_LIMITS)
    card = next(card for card in cluster.founding.genesis.cards if card.name == member)
    nodes = cluster.addresses([member, *(name for name in cluster.names if name != member)])
    return GatewaySetup(own, config, cluster.founding, card, nodes, office)


async def _with_records_in_vault(setup: GatewaySetup, system: str, patients: Mapping[str, Wallet]) -> GatewaySetup:
    """Ingest the sample charts into the hospital's vault, and return a setup that serves them from there."""
    async with open_custodian_client(setup) as office:
        for (identifier, wallet), name in zip(patients.items(), (OPEN, CLOSED), strict=True):
            pid = wallet.at(setup.card.organisation).did
            with trio.fail_after(PATIENCE_S):
                while True:
                    try:
                        await office.take_in(sample(name), [(identifier, pid)])
                        break
                    except Unavailable, Rejected:  # retry until the validators have generated the threshold key
                        await trio.sleep(0.5)
    return dataclasses.replace(setup, config=replace(setup.config, mode="vault", vault=VaultsSection(people=system)))


async def _enter(cluster: Cluster, member: str, upstream: str, patients: Mapping[str, Wallet]) -> ConsentCard:
    """Register patients at a hospital. The first of them lets the staff of the first hospital read there."""
    hospital, cards = cluster.wallet(member), list[ConsentCard]()
    table = PeopleTable(open_tables(cluster.member(member).load_home(), hospital.custodian))
    for identifier, wallet in patients.items():
        patient = wallet.at(hospital.organisation)
        table.enter({(upstream, identifier): Person(Bytes16(hospital.organisation), Bytes16(patient.did))})
        async with open_ledger(cluster.founding, cluster.addresses(), patient.signing) as ledger:
            await ledger.submit(patient.registration("patient", secrets.token_bytes(32)), cosigners=(hospital.account,))
            if not cards:
                house, ordinary, now = cluster.wallet(A).organisation, Scope(labels=()), now_ms()
                grant, card = grant_consent(
                    patient, house, (), ("TREAT",), now - 60_000, now + DAY_MS, kind="organisation", scope=ordinary
                )
                await ledger.submit(grant)
                cards.append(card)
    return cards[0]


async def free_port() -> int:
    """Reserve an unused port, for a server whose address must be known before it starts."""
    return reserve_any()


async def served(nursery: trio.Nursery, app: Starlette, port: int = 0) -> str:
    """Serve an ASGI application on localhost, by default on any free port, and return its URL."""
    config = ServerConfig()
    config.bind, config.accesslog, config.errorlog = [f"127.0.0.1:{port}"], None, None
    (where,) = await nursery.start(serve_at, app, config)
    return str(where)
