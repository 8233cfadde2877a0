"""City's overlay gateway in a rolling upgrade, which the old release sets up for one doctor and two patients.

The identity provider and the FHIR server run in the test's own process.
"""

import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import httpx2
import trio

from bench.gateway.programs import Program
from p2pledger.client.ledger import open_ledger
from p2pledger.demo.gateway import free_port, served
from p2pledger.demo.issuer import Issuer
from p2pledger.demo.r4_server import BASE, R4Server
from tests.processes.node.health import until
from tests.releases.consortium import PATIENCE_S
from tests.releases.upgrading import CITY, GATEWAY, NEW, OLD, Operators, stop

PERMITTING, OBJECTING = "carol", "dora"
"""Both patients have permitted treatment, and the second has then restricted it."""
ALLERGY = "Allergy to penicillin"
_DOCTOR = "dr-weber"
_LIMITS = {"limits.request_s": 90, "limits.upstream_s": 60, "limits.decision_s": 10}
"""A busy machine is slow."""


@dataclass
class Gateway:
    operators: Operators
    folder: Path
    program: Program
    issuer: Issuer
    pids: dict[str, str]
    starts: int = 1

    @property
    def base(self) -> str:
        return f"{self.program.url}/r4"

    @property
    def token_file(self) -> Path:
        return self.operators.folder / _DOCTOR

    async def restart(self) -> None:
        """Restart the gateway with the new release."""
        await stop(self.program)
        self.program.environ = self.operators.environ(NEW)
        await self.program.start()
        self.starts += 1

    async def check_decisions(self) -> None:
        headers = {"Authorization": f"Bearer {self.token_file.read_text()}", "Purpose-Of-Use": "TREAT"}
        async with httpx2.AsyncClient(headers=headers, timeout=PATIENCE_S, trust_env=False) as http:
            for patient, wanted in ((PERMITTING, (200, True)), (OBJECTING, (403, False))):
                answer = await http.get(f"{self.base}/AllergyIntolerance?patient={patient}")
                assert (answer.status_code, ALLERGY in answer.text) == wanted, answer.text

    async def check_log(self) -> None:
        """Require that the gateways of both releases have logged the doctor as one person, in one patient's log."""
        cluster, pid = self.operators.cluster, bytes.fromhex(self.pids[PERMITTING])
        async with open_ledger(cluster.founding, cluster.addresses([CITY]), cluster.wallet(CITY).account) as ledger:

            async def has_every_start() -> bool:
                return len((await ledger.log(pid)).lines) >= self.starts

            await until(has_every_start, "a line for each start of the gateway", PATIENCE_S)
            (actor,) = {line.actor for line in (await ledger.log(pid)).lines}
            assert actor is not None


@asynccontextmanager
async def old_gateway(operators: Operators) -> AsyncIterator[Gateway]:
    """Set up the gateway and start it, with the old release."""
    folder, port, server = operators.folder / "city-gateway", await free_port(), R4Server()
    command = [sys.executable, "-m", "p2pledger", "gateway", "start", str(folder)]
    program = Program("gateway", command, port, operators.folder / "gateway.log", operators.environ(OLD))
    operators.stack.callback(program.kill)
    async with trio.open_nursery() as nursery:
        issuer, upstream = Issuer(f"{program.url}/r4"), await served(nursery, server.app()) + BASE
        issuer.url = await served(nursery, issuer.app())
        gateway = Gateway(operators, folder, program, issuer, {})
        await _initialise(gateway, upstream)
        for patient in (PERMITTING, OBJECTING):
            _file_chart(server, patient)
            gateway.pids[patient] = await _admit(gateway, upstream, patient)
        await operators.must(OLD, OBJECTING, "consent", "restrict", "--everything", "--purpose=treatment", "--yes")
        await program.start()
        await gateway.check_decisions()
        yield gateway
        nursery.cancel_scope.cancel()


async def _initialise(gateway: Gateway, upstream: str) -> None:
    operators = gateway.operators
    (operators.cluster.homes[CITY] / "staff.csv").write_text(
        f"subject,role,until\n{_DOCTOR},physician,\ngateway,clerk,\n"
    )
    gateway.token_file.write_text(gateway.issuer.token(_DOCTOR))
    ports = {"listen": gateway.program.port, "ops_listen": await free_port()}
    settings = {name: f"127.0.0.1:{port}" for name, port in ports.items()} | _LIMITS
    options = [f"--base={gateway.base}", f"--upstream={upstream}", f"--issuer={gateway.issuer.url}", "--authorise"]
    options += [f"--set={key}={value}" for key, value in settings.items()]
    await operators.must(OLD, CITY, "gateway", "init", gateway.folder, *options)
    await operators.stop_vault()
    await operators.start_vault(OLD)


def _file_chart(server: R4Server, patient: str) -> None:
    code = {"coding": [{"system": "http://snomed.info/sct", "code": "91936005"}], "text": ALLERGY}
    allergy = {"id": f"of-{patient}", "code": code, "patient": {"reference": f"Patient/{patient}"}}
    server.put({"resourceType": "Patient", "id": patient})
    server.put({"resourceType": "AllergyIntolerance", "recordedDate": "2025-07-14", **allergy})


async def _admit(gateway: Gateway, upstream: str, patient: str) -> str:
    """Register a patient who lets physicians read her chart, and return her pid."""
    operators = gateway.operators
    pid = await operators.register(patient, "patient")
    table, card = (operators.folder / f"{patient}.{ending}" for ending in ("csv", "card"))
    table.write_text(f"system,value,pid\n{upstream},{patient},{pid}\n")
    await operators.must(OLD, CITY, "identity", "import-identifiers", table)
    terms = ("--actor=role:physician", "--purpose=treatment", "--everything", "--for=24h")
    await operators.must(OLD, patient, "consent", "grant", *terms, f"--to={card}")
    await operators.must(OLD, GATEWAY, "gateway", "store-cards", gateway.folder, card)
    return pid
