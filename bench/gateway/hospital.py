"""Run the first member's systems as separate processes: identity provider, FHIR server, vault service and gateways.

This module holds everybody's keys, including the identity provider's signing key.
"""

import json
import secrets
import shutil
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import trio

from bench.gateway.programs import READY_S_MAX, Program
from p2pledger.chain.transaction import sign
from p2pledger.client.bulk import UnprovenResult
from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.custodian.access_log.details import AccessDetails
from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.consents.cards import TABLE as CARDS
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.service.database import Tables, open_tables
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.gateway import free_port
from p2pledger.demo.issuer import Issuer
from p2pledger.demo.participants import PATIENCE_S
from p2pledger.demo.r4_server import BASE, R4Server
from p2pledger.gateway.config import FILE
from p2pledger.gateway.folder import STAFF, Addresses, create
from p2pledger.gateway.people.staff_keys import GATEWAY, StaffKeys
from p2pledger.home.config import ENV_PREFIX
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Rejected, Unavailable
from p2pledger.primitives.ids import Bytes16, Nonce
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.details_wire import AccessDetail
from p2pledger.records.wire.links import VaultConnectionPool
from p2pledger.service.http.client import client
from p2pledger.wallet.consents import ConsentCard
from p2pledger.wallet.keyring import PersonKeys, Wallet

TOKEN_S = 6 * 3600
_P2PLEDGER = (sys.executable, "-m", "p2pledger")
_JAVA_OPTIONS = ("-XX:+UseSerialGC", "-Xms3g", "-Xmn256m", "-XX:-UseDynamicNumberOfCompilerThreads")
"""Many short collections instead of a rare long one, which would be charged to whichever gateway is being measured.
The compiler's threads must stay, so that their CPU time can be left out.
"""


@dataclass
class Hospital:
    """A hospital's processes and people. Create one with `made`, then call `start`."""

    cluster: Cluster
    folder: Path
    member: str
    issuer: Issuer
    provider: Program
    upstream: Program
    vault: Program
    gateways: list[Program]
    people: dict[str, PersonKeys] = field(default_factory=dict)
    """Patients by their ids at the FHIR server."""
    _nonces: dict[bytes, int] = field(default_factory=dict)

    @property
    def programs(self) -> Iterator[Program]:
        """The programs, in the order in which they must start."""
        yield from (self.provider, self.upstream, self.vault, *self.gateways)

    async def start(self) -> None:
        """Start every program that is not running."""
        for program in self.programs:
            if program.process is None:
                await program.start()

    def kill(self) -> None:
        for program in self.programs:
            program.kill()

    def token(self, who: str, scope: str = "user/*.cruds", **claims: object) -> str:
        """Return the access token that a user would get by signing in."""
        return self.issuer.token(who, scope, for_s=TOKEN_S, **claims)

    def staff(self, roles: Mapping[str, str]) -> None:
        """Write the staff list, with these names and roles and an entry for the gateways."""
        rows = [f"{name},{role}," for name, role in {"gateway": "clerk", **roles}.items()]
        (self._home / "staff.csv").write_text("\n".join(["subject,role,until", *rows, ""]))

    # Patients

    async def enter(self, ledger: LedgerClient, names: Sequence[str]) -> None:
        """Register patients on the chain and in the hospital's patient table. Raise Unavailable on failure."""
        organisation = self.cluster.wallet(self.member)
        fresh = {name: Wallet(secrets.token_bytes(32)).at(organisation.organisation) for name in names}
        await self._submitted(
            ledger,
            [
                (one, one.registration("patient", secrets.token_bytes(32)), [organisation.account])
                for one in fresh.values()
            ],
        )
        rows = {(self.system, name): Person(Bytes16(one.organisation), Bytes16(one.did)) for name, one in fresh.items()}
        PeopleTable(self._tables).enter(rows)
        self.people |= fresh

    async def consent(self, ledger: LedgerClient, given: Iterable[tuple[str, Record, ConsentCard | None]]) -> None:
        """Submit consent operations signed by the patients, and store their consent cards. Raise Unavailable on
        failure.
        """
        given = list(given)
        await self._submitted(ledger, [(self.people[name], operation, []) for name, operation, _ in given])
        cards = {card.pid: encode((card.dump(),)) for _, _, card in given if card is not None}
        if cards:
            self._tables.put(CARDS, cards)

    async def take_in(self, charts: Mapping[str, bytes]) -> None:
        """Ingest Bundles, keyed by patient id, into the vault. Retry until that succeeds, or raise TooSlowError."""
        cluster, organisation = self.cluster, self.cluster.wallet(self.member).organisation
        own = StaffKeys.load(self.folder / "gateway-1" / STAFF, organisation).of("", GATEWAY)
        where = VaultAddress(self.member, "127.0.0.1", self.vault.port, cluster.address(self.member).key)
        async with trio.open_nursery() as nursery:
            custodian = CustodianClient(
                VaultConnectionPool(nursery, cluster.founding.chain, own.signing), where, organisation
            )
            with trio.fail_after(PATIENCE_S * len(charts)):
                for name, bundle in charts.items():
                    while not await _is_taken(custodian, bundle, name, self.people[name].did):
                        await trio.sleep(0.5)  # The validators may not have their threshold key yet.
            nursery.cancel_scope.cancel()

    async def _submitted(
        self, ledger: LedgerClient, wanted: Sequence[tuple[PersonKeys, Record, list[SigningKey]]]
    ) -> None:
        signed = []
        for who, operation, cosigners in wanted:
            nonce = self._nonces[who.account] = self._nonces.get(who.account, 0) + 1
            chain = self.cluster.founding.chain
            signed.append(sign(chain, who.signing, Nonce(nonce), ledger.expiry(), [operation], cosigners))
        for outcome in await ledger.send_all(signed):
            if not isinstance(outcome, UnprovenResult | Receipt) or outcome.code:
                raise Unavailable(f"a patient's transaction failed: {outcome}")

    def access_details(self, name: str) -> list[AccessDetail]:
        """Return the answers about a patient that the gateways have delivered to the vault service."""
        return AccessDetails(self._tables).of(self.people[name].did)

    # Addresses and paths

    @property
    def system(self) -> str:
        """The identifier system of the patients' ids."""
        return self.upstream.url + BASE

    @property
    def _home(self) -> Path:
        return self.cluster.member(self.member).layout.root

    @property
    def _tables(self) -> Tables:
        return open_tables(self.cluster.member(self.member).load_home(), self.cluster.wallet(self.member).custodian)


@contextmanager
def standing(hospital: Hospital) -> Iterator[Hospital]:
    """Yield the hospital, and kill all its processes afterwards."""
    try:
        yield hospital
    finally:
        hospital.kill()


async def _is_taken(custodian: CustodianClient, bundle: bytes, patient: str, pid: bytes) -> bool:
    try:
        await custodian.take_in(bundle, [(patient, pid)])
        return True
    except Unavailable, Rejected:
        return False


async def made(
    cluster: Cluster,
    folder: Path,
    upstream: Program,
    *,
    modes: Sequence[str] = ("overlay",),
    settings: str = "",
    base: str = "",
    member: str = "",
) -> Hospital:
    """Set up a member's systems, by default the first's, with the FHIR server `upstream` and a gateway for each mode.

    `settings` is extra text for the top of `gateway.toml`. `base` is the URL under which clients know all the gateways,
    by default the first gateway's.
    """
    member = member or cluster.names[0]
    ports = [await free_port() for _ in range(3 + 2 * len(modes))]
    provider_port, vault_port, vault_ops, *own = ports
    issuer = Issuer(base or f"http://127.0.0.1:{own[0]}/r4")
    issuer.url = f"http://127.0.0.1:{provider_port}"
    provider = Program(
        "provider", _serving(folder / "provider", issuer, provider_port), provider_port, folder / "provider.log"
    )
    layout, wallet = cluster.member(member).layout, cluster.wallet(member)
    where = Addresses(
        issuer.audience,
        upstream.url + BASE,
        issuer.url,
        _node(cluster, member),
        f"127.0.0.1:{vault_port}={member}",
    )
    first = folder / "gateway-1"
    account = create(first, where, layout.genesis.read_bytes(), wallet.organisation)
    others = ", ".join(f'"{_node(cluster, name)}"' for name in cluster.names if name != member)
    text = (first / FILE).read_text().replace(f'["{where.node}"]', f'["{where.node}", {others}]')
    programs = []
    for number, (mode, port, ops) in enumerate(zip(modes, own[::2], own[1::2], strict=True), start=1):
        place = folder / f"gateway-{number}"
        if place != first:
            shutil.copytree(first, place)
        listen = f'listen = "127.0.0.1:{port}"\nops_listen = "127.0.0.1:{ops}"\n{settings}'
        chosen = text if mode == "overlay" else text.replace("[overlay]\nupstream", "[vault]\npeople")
        (place / FILE).write_text(chosen.replace('listen = "127.0.0.1:8443"', f'mode = "{mode}"\n{listen}'))
        command = [*_P2PLEDGER, "gateway", "start", str(place)]
        programs.append(Program(place.name, command, port, folder / f"{place.name}.log"))
    vault = Program(
        "vault",
        [*_P2PLEDGER, "vault", "serve", "--home", str(layout.root), "--organisation-keys", str(layout.office)],
        vault_port,
        folder / "vault.log",
        {
            f"{ENV_PREFIX}VAULT__LISTEN": f"127.0.0.1:{vault_port}",
            f"{ENV_PREFIX}VAULT__OPS_LISTEN": f"127.0.0.1:{vault_ops}",
            f"{ENV_PREFIX}VAULT__GATEWAYS": f"fhir={account.hex()}",
            f"{ENV_PREFIX}OPS__DOCTOR_EVERY_S": "0",  # A run takes seconds, which would count for one random opening.
        },
    )
    hospital = Hospital(cluster, folder, member, issuer, provider, upstream, vault, programs)
    hospital.staff({})
    return hospital


def _node(cluster: Cluster, member: str) -> str:
    """Return a member's node address as it is written in settings."""
    where = cluster.address(member)
    return f"{where.host}:{where.port}={member}"


def _serving(folder: Path, issuer: Issuer, port: int) -> list[str]:
    """Write the identity provider's discovery document and keys, and return the command that serves those files."""
    (folder / ".well-known").mkdir(parents=True)
    (folder / ".well-known" / "openid-configuration").write_text(json.dumps(issuer.description()))
    (folder / "keys").write_text(json.dumps(issuer.keys()))
    return [sys.executable, "-m", "http.server", str(port), "--bind", "127.0.0.1", "--directory", str(folder)]


async def small_server(folder: Path, bundles: Iterable[bytes], delay_s: float = 0.0) -> Program:
    """Prepare the demo's FHIR server with these Bundles."""
    port, charts = await free_port(), folder / "charts"
    charts.mkdir(exist_ok=True)
    for number, bundle in enumerate(bundles):
        (charts / f"{number}.json").write_bytes(bundle)
    return Program("upstream", serving_charts(charts, port, delay_s), port, folder / "upstream.log")


def serving_charts(charts: Path, port: int, delay_s: float = 0.0) -> list[str]:
    """Return the command for the demo's FHIR server, which waits `delay_s` before each response."""
    return [sys.executable, "-m", "p2pledger.demo.r4_server", str(charts), str(port), str(delay_s)]


async def hapi(folder: Path) -> Program:
    """Prepare an empty HAPI JPA server, building it first if necessary. Raise Unavailable."""
    root, port = Path(__file__).parents[2], await free_port()
    built = root / "build" / "peers" / "jpa"
    make = ["make", "--silent", "-C", str(root), "build/peers/jpa/classpath"]
    if not all(map(shutil.which, ("java", "make"))) or (await trio.run_process(make, check=False)).returncode:
        raise Unavailable("HAPI's JPA server cannot be built; install Java, Maven and make, or use --small")
    classpath = f"{built / 'classes'}:{(built / 'classpath').read_text()}"
    command = ["java", *_JAVA_OPTIONS, f"-Dport={port}", "-cp", classpath, "peers.JpaServer"]
    return Program("upstream", command, port, folder / "upstream.log")


async def store_charts(server: Program, bundles: Iterable[bytes]) -> None:
    """Store Bundles in a running FHIR server, keeping the records' ids. Raise Unavailable."""
    async with client(READY_S_MAX) as http:
        for bundle in bundles:
            entries = [
                {"resource": json.loads(one.data), "request": {"method": "PUT", "url": "/".join(name)}}
                for name, one in R4Server([bundle]).records.items()
            ]
            answer = await http.post(
                server.url + BASE, json={"resourceType": "Bundle", "type": "transaction", "entry": entries}
            )
            if answer.status_code != 200:
                raise Unavailable(f"the FHIR server refuses a chart: {answer.text[:500]}")
