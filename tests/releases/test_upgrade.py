"""Operators upgrade a consortium of the previous release one member at a time, and adopt the newest protocol version.

They follow the release's upgrade steps, while the libraries of both releases register patients, grant and revoke
consents, and read from a vault. No gateway or portal runs until the end; `test_services.py` has the released ones.
"""

import json
import re
import sys
from collections import defaultdict
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path

import pytest
import trio

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.client.ledger import open_ledger
from p2pledger.demo import gateway
from p2pledger.demo.cluster import node_environ
from p2pledger.primitives.errors import Code
from tests.processes.node.health import agree, all_remains, height, reaches, until
from tests.releases.consortium import PATIENCE_S
from tests.releases.programs import Result
from tests.releases.upgrading import CITY, NEW, OLD, OLD_PROTOCOL, Operators, old_consortium

pytestmark = [pytest.mark.process, pytest.mark.extended("upgrade"), pytest.mark.timeout(1_800)]

ROOT = Path(__file__).parents[2]
DOCTORS = {OLD: "dr-old", NEW: "dr-new"}
"""The physician whose load uses each release. The third one, Bob, loses his consent before the upgrade."""
ALLERGIES = [*(f"Allergy to {what}" for what in ("fish", "grass pollen", "mould", "nut")), "House dust mite allergy"]
STORY = [Code.E_NO_CONSENT, Code.OK, Code.E_REVOKED]


async def test_a_consortium_of_the_previous_release_is_upgraded_under_load_and_loses_nothing(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "data"))
    async with old_consortium(tmp_path) as operators:
        alice, bob = await admit_alice(operators)
        chart = records_in(await read(operators, OLD, "bob", "--all"))
        assert len(chart) == 161
        await operators.must(
            OLD, "alice", "consent", "revoke", json.loads((tmp_path / "bob.card").read_text())["consent"]
        )

        operators.start_load(OLD, DOCTORS[OLD])
        await operators.load_goes_on()
        first, *others = (name for name in operators.cluster.names if name != CITY)
        await upgrade_member(operators, first)
        operators.start_load(NEW, DOCTORS[NEW])
        for name in (CITY, *others):  # City is second, so each release's vault service meets nodes of both.
            await upgrade_member(operators, name)
        await finish_upgrade(operators)
        await adopt_protocol(operators)
        await operators.stop_load()

        await check_old_records_and_consents(operators, alice, chart)
        await run_consent_examples(operators, bob)
        await check_restriction(operators)
        await check_logs(operators, alice)
        await run_contract_examples(operators)
        await run_gateway_example(operators)
        await check_chain(operators)


async def admit_alice(operators: Operators) -> tuple[str, str]:
    """Store her chart with the old release, and let three physicians read it. Return her id and Bob's."""
    folder = operators.folder
    alice = await operators.register("alice", "patient")
    (folder / "alice.card").write_text((await operators.must(OLD, "alice", "wallet", "card")).out)
    (bundle,) = (ROOT / "p2pledger" / "samples" / "bundles").glob("Patria_Schimmel_*.json")
    await operators.must(OLD, CITY, "record", "ingest", bundle, f"--patient={folder / 'alice.card'}")
    await operators.must(OLD, CITY, "record", "index", alice, f"--to={folder / 'index'}")
    ids = {name: await operators.register(name, "practitioner") for name in ("bob", *DOCTORS.values())}
    for name, did in ids.items():
        terms = (f"--actor=person:{did}", "--purpose=treatment", "--everything", "--for=24h")
        await operators.must(OLD, "alice", "consent", "grant", *terms, f"--to={folder / name}.card")
    return alice, ids["bob"]


async def read(operators: Operators, release: str, doctor: str, which: str, index: str = "index") -> Result:
    folder, vault = operators.folder, f"--vault=127.0.0.1:{operators.vault.port}={CITY}"
    files = (f"--index={folder / index}", f"--card={folder / doctor}.card")
    return await operators.run(release, doctor, "record", "get", *files, which, "--purpose=treatment", vault)


def records_in(result: Result) -> list[str]:
    assert result.status == 0, result.err
    return sorted(result.out.splitlines())


def allergies_in(records: list[str]) -> list[str]:
    return sorted(json.loads(record)["code"]["text"] for record in records)


def assert_denied(result: Result, code: Code) -> None:
    assert (result.status, result.out) == (4, "") and f"DENIED({code.name})" in result.err, result.err


# The upgrade


async def upgrade_member(operators: Operators, name: str) -> None:
    """Upgrade one member. While it is down, every block needs the votes of all others, whichever release they run."""
    cluster = operators.cluster
    assert await newest_protocol_of(operators, name) == OLD_PROTOCOL
    await operators.must(OLD, name, "member", "backup", "--to", *backup_place(operators, name, "old backups"))
    if name == CITY:
        await operators.stop_vault()
    await cluster.stop(name, timeout_s=PATIENCE_S)
    await operators.load_goes_on()
    await operators.must(NEW, name, "keys", "check")
    await cluster.start(name)
    await cluster.wait_ready(name, timeout_s=PATIENCE_S)
    await operators.wait_for("ready +yes", NEW, name, "status")
    assert await newest_protocol_of(operators, name) == PROTOCOL_VERSION
    if name == CITY:
        await operators.start_vault(NEW)
    await operators.load_goes_on()
    await reaches(cluster, cluster.names, max(row["height"] for row in operators.reported("receipt")))


def backup_place(operators: Operators, name: str, folder: str = "daily backups") -> tuple[object, ...]:
    """Return the arguments that name one of a member's backup folders. All of them share one folder for the keys."""
    return operators.folder / folder / name, f"--keys={operators.folder / 'backup keys' / name}"


async def newest_protocol_of(operators: Operators, name: str) -> int:
    """Return the newest protocol version that a node's software supports, which tells the releases apart."""
    (version,) = re.findall(r'node_info\{.*protocol="(\d+)"', await operators.cluster.ops(name, "/metrics"))
    return int(version)


async def finish_upgrade(operators: Operators) -> None:
    """Take the steps that remain in City's home once none of its programs runs the old release."""
    place = backup_place(operators, CITY)
    for words in (
        ("vault", "index"),
        ("member", "backup", "--keep=1", "--to", *place),
        ("record", "relabel", "--less-inherited"),
        ("record", "relabel", "--less-inherited", "--renew"),
        ("patient", "joined"),
        ("audit", "exposures", f"--until={datetime.now(UTC).date()}"),
        ("doctor",),
        ("member", "backup", "--keep=1", "--to", *place),
        ("member", "drill", *place),
    ):
        await operators.must(NEW, CITY, *words)
    # Until the vote, the old backup is the way back, although the daily ones have changed the folder of its keys.
    await operators.must(OLD, CITY, "member", "drill", *backup_place(operators, CITY, "old backups"))


async def adopt_protocol(operators: Operators) -> None:
    cluster = operators.cluster
    refused = await restrict_treatment(operators)
    assert refused.status != 0 and "needs protocol version 4" in refused.err
    for name in cluster.names:
        await operators.must(NEW, name, "doctor")
        await operators.must(NEW, name, "member", "backup", "--keep=1", "--to", *backup_place(operators, name))
    await vote(operators, "chain", "upgrade", "propose")
    async with open_ledger(cluster.founding, cluster.addresses(), cluster.wallet(CITY).account) as ledger:

        async def is_adopted() -> bool:
            await ledger.update_epochs()
            return ledger.epochs.charters.newest.rules == PROTOCOL_VERSION

        await until(is_adopted, "the new protocol version", PATIENCE_S)
    await operators.load_goes_on()


async def vote(operators: Operators, *proposal: object) -> None:
    """Have City make a proposal, and two others complete the quorum."""
    number = (await operators.must(NEW, CITY, *proposal, "--output=json")).data["proposal"]
    for name in operators.cluster.names[1:3]:
        await operators.must(NEW, name, "proposal", "agree", number)


async def restrict_treatment(operators: Operators) -> Result:
    return await operators.run(NEW, "alice", "consent", "restrict", "--everything", "--purpose=treatment", "--yes")


# What must hold afterwards


async def check_old_records_and_consents(operators: Operators, alice: str, chart: list[str]) -> None:
    assert {tuple(allergies_in(row["records"])) for row in operators.reported("read")} == {tuple(ALLERGIES)}
    await operators.must(NEW, CITY, "record", "index", alice, f"--to={operators.folder / 'relabelled'}")
    for release, doctor in DOCTORS.items():
        assert records_in(await read(operators, release, doctor, "--all", "relabelled")) == chart
        assert_denied(await read(operators, release, "bob", "--class=allergy"), Code.E_REVOKED)


async def check_restriction(operators: Operators) -> None:
    """The chain itself denies what an older consent permits, whichever release asks."""
    assert (await restrict_treatment(operators)).status == 0
    for release, doctor in DOCTORS.items():
        assert_denied(await read(operators, release, doctor, "--class=allergy"), Code.E_OBJECTION)


async def check_logs(operators: Operators, alice: str) -> None:
    """Each patient's log has every decision that a reader was told, once. Both releases verify Alice's."""
    cluster = operators.cluster
    told = [(row["access"], Code.OK) for row in operators.reported("read")]
    by_commands = re.findall(r"^(?:ALLOWED|DENIED\((\w+)\)).*, access (\w+)$", operators.printed, re.MULTILINE)
    told += [(access, Code[code or "OK"]) for code, access in by_commands]
    allowed = sum(code == Code.OK for _, code in told)
    for release in (OLD, NEW):
        await operators.wait_for(f"(?m)^{len(told)} .* yes$", release, "alice", "audit", "log")
        export = operators.folder / f"log of {release}.json"
        await operators.must(release, "alice", "audit", "export", export)
        shown = await operators.must(NEW, CITY, "verify", export, f"--genesis={operators.genesis}", "--output=json")
        assert [shown.data[key] for key in ("verified", "lines", "allowed")] == [True, len(told), allowed]
    assert len((await example("read_log.py", *as_alice(operators))).splitlines()) == len(told)
    async with open_ledger(cluster.founding, cluster.addresses([CITY]), cluster.wallet(CITY).account) as ledger:
        log = await ledger.log(bytes.fromhex(alice))
        assert sorted((line.access_id.hex(), line.decision) for line in log.lines) == sorted(told)
        for story in operators.reported("story"):
            log = await ledger.log(bytes.fromhex(story["pid"]))
            assert [line.decision for line in log.lines] == story["decisions"] == STORY


async def check_chain(operators: Operators) -> None:
    """All nodes have computed the same roots, and each has every acknowledged transaction once."""
    cluster = operators.cluster
    acknowledged = {row["transaction"]: [row["height"]] for row in operators.reported("receipt")}
    by_commands = re.findall(r"height +(\d+)\nindex +\d+\ntransaction +(\w+)", operators.printed)
    assert by_commands
    acknowledged |= {transaction: [int(at)] for at, transaction in by_commands}
    await reaches(cluster, cluster.names, await height(cluster, CITY))
    await agree(cluster)
    with all_remains(cluster) as stores:
        for name, store in stores.items():
            heights = defaultdict(list)
            for at in range(1, store.tip + 1):
                for executed in store.receipts(at):
                    heights[executed.receipt.transaction.hex()].append(at)
            assert {transaction: heights[transaction] for transaction in acknowledged} == acknowledged, name
    print(f"{len(acknowledged)} acknowledged transactions, {len(operators.reported('read'))} reads under load")


# The programs in examples/


async def example(name: str, *arguments: object, environ: Mapping[str, str] | None = None) -> str:
    command = [sys.executable, str(ROOT / "examples" / name), *map(str, arguments)]
    return (await trio.run_process(command, capture_stdout=True, env=node_environ(environ or {}))).stdout.decode()


def as_alice(operators: Operators) -> tuple[object, ...]:
    node = operators.cluster.address(CITY)
    return operators.genesis, operators.folder / "alice", node.host, node.port


async def run_consent_examples(operators: Operators, bob: str) -> None:
    card = operators.folder / "bob.card"
    card.write_text(await example("grant_consent.py", *as_alice(operators), bob))
    assert allergies_in(records_in(await read(operators, NEW, "bob", "--class=allergy"))) == ALLERGIES
    assert (await example("revoke_consent.py", *as_alice(operators), card)).startswith("revoked at height")
    assert_denied(await read(operators, NEW, "bob", "--class=allergy"), Code.E_REVOKED)


async def run_contract_examples(operators: Operators) -> None:
    await vote(operators, "contract", "propose", "beds", ROOT / "examples" / "beds" / "beds.py")
    await operators.register("service", "service")
    await operators.wait_for("def book", NEW, CITY, "contract", "show", "beds")
    await operators.must(NEW, CITY, "contract", "readers", "grant", "--kind=service", "--contract=beds")
    node = operators.cluster.address(CITY)
    options = {
        "GENESIS": operators.genesis,
        "NODES": f"{node.host}:{node.port}",
        "WALLET": operators.folder / "service",
    }
    environ = {f"P2PLEDGER_{name}": str(value) for name, value in (options | {"AT": CITY}).items()}
    for ward, name in enumerate(("beds/blocking.py", "beds/with_asyncio.py"), 1):
        assert await example(name, ward, environ=environ) == "free: 2\nChanged 3\nChanged 2\n"


async def run_gateway_example(operators: Operators) -> None:
    """Set up the hospitals of `make gateway` in the upgraded homes. They start their own vault services."""
    await operators.stop_vault()
    async with gateway.hospital(operators.cluster, operators.folder, vault=False) as (url, requests):
        token, patient = operators.folder / gateway.DOCTOR, requests[0].path.partition("=")[2]
        assert "Allergy to penicillin" in await example("read_through_gateway.py", token, url, patient)
