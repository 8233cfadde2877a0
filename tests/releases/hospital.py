"""City's vault service, two gateways and portals, all of release 0.3.0 and set up with its commands.

The identity provider and the upstream FHIR server run in the test's own process.
"""

import csv
import json
import shutil
import sys
import time
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import httpx2
import trio

from bench.gateway.programs import Program
from p2pledger.client.drafts import Draft
from p2pledger.demo.gateway import free_port, served
from p2pledger.demo.r4_server import BASE, R4Server
from p2pledger.demo.sign_in import PasswordlessProvider
from p2pledger.primitives.codec import decode, encode
from p2pledger.wallet.keyring import PersonKeys
from tests.releases.consortium import PATIENCE_S, Consortium
from tests.support import consents as fhir

RELEASE = "0.3.0"
WAYS = ("overlay gateway", "vault gateway", "doctor's console")
_DOCTOR, _OPERATOR, _CLIENT = "dr-weber", "operator", "consoles"
_AUDIENCE = "https://fhir.example.org"
_LIMITS = {"limits.request_s": 90, "limits.upstream_s": 60, "limits.decision_s": 5}
"""A busy machine is slow. A decision that takes longer is journalled, which must hide the same records."""


@dataclass
class Hospital:
    consortium: Consortium
    upstream: R4Server = field(default_factory=R4Server)
    programs: dict[str, Program] = field(default_factory=dict)
    system: str = ""
    """The identifier system of the patients' FHIR ids."""
    provider: PasswordlessProvider = field(init=False)
    http: httpx2.AsyncClient = field(init=False)
    _device: PersonKeys = field(init=False)

    def command(self, *words: object) -> Any:
        """Run a command at City."""
        return self.consortium.releases[RELEASE].must(*words, *self.consortium.acting("City"))

    def file_charts(self, charts: Mapping[str, list[dict[str, Any]]], pids: Mapping[str, bytes]) -> None:
        """Put the patients' records both on the upstream server and into the vault."""
        folder, resources = self.consortium.folder, [one for chart in charts.values() for one in chart]
        for resource in resources:
            self.upstream.put(resource)
        entries = [
            {"fullUrl": f"{self.system}/{one['resourceType']}/{one['id']}", "resource": one} for one in resources
        ]
        (folder / "charts").write_text(json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}))
        _write_table(
            folder / "ids", [("system", "value", "pid"), *((self.system, k, v.hex()) for k, v in pids.items())]
        )
        self.command("identity", "import-identifiers", folder / "ids")
        self.command("record", "ingest", folder / "charts", *(f"--patient={k}={v.hex()}" for k, v in pids.items()))

    def import_consent(self, patient: str, pid: bytes, provision: dict[str, Any], record: str) -> None:
        """Have a patient grant a FHIR Consent that names a record, and give its cards to the hospital."""
        folder, run = self.consortium.folder / f"consent of {patient}", self.consortium.releases[RELEASE].must
        folder.mkdir()
        (folder / "consent").write_text(json.dumps(fhir.consent(provision)))
        self.command("consent", "names", f"--pid={pid.hex()}", f"--upstream={record}", f"--to={folder / 'names'}")
        options = [f"--names={folder / 'names'}", f"--patient={fhir.ANN}", f"--to={folder / 'cards'}"]
        run("consent", "import", folder / "consent", *options, *self.consortium.acting(patient))
        run("gateway", "store-cards", self.consortium.folder / "overlay", *(folder / "cards").iterdir())

    async def read(self, way: str, patient: str, *, is_emergency: bool) -> tuple[int, bytes]:
        """Ask for a patient's observations as the doctor, and return the status and body of the answer."""
        target, reason = f"Observation?patient={patient}", "unconscious" if is_emergency else None
        purpose = "BTG" if is_emergency else "TREAT"
        if way == "doctor's console":
            call = {"account": self._device.account.hex(), "purpose": purpose, "reason": reason, "target": target}
            answer = await self._console("gateway", call)
            return decode(tuple[int, bytes], answer.content, 2**24) if answer.is_success else (502, answer.content)
        token = self.provider.issuer.token(_DOCTOR, aud=_AUDIENCE, amr=["mfa"], auth_time=int(time.time()))
        headers = {"Authorization": f"Bearer {token}", "Purpose-Of-Use": purpose}
        headers |= {"Break-Glass-Reason": reason} if reason else {}
        answer = await self.http.get(f"{self.programs[way].url}/r4/{target}", headers=headers)
        return answer.status_code, answer.content

    def logs(self) -> str:
        return "".join(f"\n{name}:\n{one.log.read_text()[-1_500:]}" for name, one in self.programs.items())

    # Setting up

    async def _prepare(self, nursery: trio.Nursery) -> None:
        names = ("vault", "vault ops", *WAYS, "portal", "provider")
        ports = await _distinct_ports(names)
        url = {name: f"http://127.0.0.1:{port}" for name, port in ports.items()}
        people = {_DOCTOR: "Dr Weber", _OPERATOR: "Operator"}
        self.provider = PasswordlessProvider(url["provider"], _CLIENT, f"{url[WAYS[2]]}/staff/signed-in", people)
        await served(nursery, self.provider.app(), ports["provider"])
        self.system = await served(nursery, self.upstream.app()) + BASE
        home, vault = self.consortium.home, f"127.0.0.1:{ports['vault']}"
        staff = [
            ("subject", "role", "until", "emergency"),
            (_DOCTOR, "physician", "", "ward"),
            ("gateway", "clerk", "", ""),
        ]
        _write_table(home / "staff.csv", staff)
        listening = {"P2PLEDGER_VAULT__LISTEN": vault, "P2PLEDGER_VAULT__OPS_LISTEN": f"127.0.0.1:{ports['vault ops']}"}
        self._add("vault", ports, ["vault", "serve", f"--home={home}"], listening)
        self._prepare_gateways(ports, url, listening)
        shared = [f"--home={home}", *self.consortium.nodes, f"--vault={vault}=City"]
        console = [f"--issuer={url['provider']}", f"--client-id={_CLIENT}", f"--operator={_OPERATOR}"]
        console += [f"--listen=127.0.0.1:{ports[WAYS[2]]}", f"--gateway={url[WAYS[0]]}/r4"]
        self._add(WAYS[2], ports, ["portal", "staff", "serve", *shared, *console])
        self._add("portal", ports, ["portal", "serve", *shared, "--network", f"--listen=127.0.0.1:{ports['portal']}"])
        pages = Path(self.consortium.releases[RELEASE].environ["PYTHONPATH"], "p2pledger", "portal", "assets")
        pages.mkdir()
        (pages / "index.html").touch()  # The servers need no built pages, and no browser takes part.

    def _prepare_gateways(self, ports: Mapping[str, int], url: Mapping[str, str], environ: Mapping[str, str]) -> None:
        overlay, vault = (self.consortium.folder / name for name in ("overlay", "vault"))
        settings = {"portal": "true", "ops_listen": "127.0.0.1:0", "tokens.audience": _AUDIENCE, **_LIMITS}
        words = [f"--base={url[WAYS[0]]}/r4", f"--upstream={self.system}", f"--issuer={url['provider']}", "--authorise"]
        words += [*(f"--set={key}={value}" for key, value in settings.items()), *self.consortium.acting("City")]
        result = self.consortium.releases[RELEASE].run("gateway", "init", overlay, *words, environ=environ)
        assert result.status == 0, result.err
        shutil.copytree(overlay, vault)
        text = (vault / "gateway.toml").read_text().replace("[overlay]\nupstream", "[vault]\npeople")
        (vault / "gateway.toml").write_text(f'mode = "vault"\n{text}')
        for way, folder in zip(WAYS, (overlay, vault), strict=False):
            self._add(way, ports, ["gateway", "start", str(folder), f"--set=listen=127.0.0.1:{ports[way]}"])

    def _add(
        self, name: str, ports: Mapping[str, int], words: list[str], environ: Mapping[str, str] | None = None
    ) -> None:
        environ = {**self.consortium.releases[RELEASE].environ, **(environ or {})}
        log = self.consortium.folder / f"{name}.log"
        log.touch()
        self.programs[name] = Program(name, [sys.executable, "-m", "p2pledger", *words], ports[name], log, environ)

    async def _approve_the_doctors_device(self) -> None:
        """Register the doctor's browser, have the operator approve it, and leave the doctor signed in."""
        chain = self.consortium.chain
        device = self._device = chain.wallet("the doctor's browser").at(chain.city.id)
        registration, expires_ms = device.registration("practitioner", bytes(32)), int(time.time() + 3_600) * 1_000
        draft = Draft.new(chain.id, device.account, 1, expires_ms, [registration], [chain.city.account.public])
        signed = draft.signed(device.signing)
        slip = encode((signed.signatures[device.account], signed.body_bytes, signed.operations_bytes)).hex()
        approval = {"subject": _DOCTOR, "account": device.account.hex()}
        for subject, name, call in (
            (_DOCTOR, "device", {"text": slip}),
            (_OPERATOR, "approve", approval),
            (_DOCTOR, "me", {}),
        ):
            await self.http.get(f"{self.programs[WAYS[2]].url}/staff/sign-in?as={subject}", follow_redirects=True)
            answer = await self._console(name, call)
            assert answer.is_success, answer.text

    async def _console(self, name: str, call: Mapping[str, object]) -> httpx2.Response:
        base = self.programs[WAYS[2]].url
        return await self.http.post(f"{base}/staff/{name}", json=call, headers={"origin": base})


@asynccontextmanager
async def hospital_of(consortium: Consortium) -> AsyncIterator[Hospital]:
    """Start the services. One that refuses to start fails the test, with its reason."""
    hospital = Hospital(consortium)
    async with httpx2.AsyncClient(timeout=PATIENCE_S, trust_env=False) as hospital.http, trio.open_nursery() as nursery:
        await hospital._prepare(nursery)
        with ExitStack() as stack:
            stack.callback(lambda: print(hospital.logs()))  # pytest shows them if the test fails
            for program in hospital.programs.values():
                stack.callback(program.kill)
                await program.start()
            await hospital._approve_the_doctors_device()
            yield hospital
        nursery.cancel_scope.cancel()


async def _distinct_ports(names: Iterable[str]) -> dict[str, int]:
    ports: dict[str, int] = {}
    for name in names:
        while (port := await free_port()) in ports.values():
            pass
        ports[name] = port
    return ports


def _write_table(file: Path, rows: Iterable[Iterable[str]]) -> None:
    with file.open("w", newline="") as table:
        csv.writer(table).writerows(rows)
