"""Operators upgrade a consortium of an earlier release one member at a time.

They follow the steps in `docs/releases/`, while the libraries of both releases register patients, grant and revoke
consents, and read from a vault. No portal or staff server runs; `test_services.py` has released ones.
"""

import json
import re
import sys
import tomllib
from collections import defaultdict
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path

import pytest
import trio

from p2pledger import __version__
from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.client.ledger import open_ledger
from p2pledger.demo import gateway
from p2pledger.demo.cluster import node_environ
from p2pledger.primitives.errors import Code
from tests.processes.node.health import agree, all_remains, height, reaches, until
from tests.releases.consortium import PATIENCE_S
from tests.releases.programs import Result
from tests.releases.upgrading import (
    BEFORE_NEWEST_PROTOCOL,
    CITY,
    GATEWAY,
    NEW,
    OLD,
    PREVIOUS,
    Operators,
    old_consortium,
)
from tests.releases.upgrading_gateway import ALLERGY, PERMITTING, Gateway, old_gateway

pytestmark = [pytest.mark.process, pytest.mark.extended("upgrade"), pytest.mark.timeout(1_800)]

ROOT = Path(__file__).parents[2]
DOCTORS = {OLD: "dr-old", NEW: "dr-new"}
"""The physician whose load uses each release. The third one, Bob, loses his consent before the upgrade."""
ALLERGIES = [*(f"Allergy to {what}" for what in ("fish", "grass pollen", "mould", "nut")), "House dust mite allergy"]
STORY = [Code.E_NO_CONSENT, Code.OK, Code.E_REVOKED]


@pytest.fixture(autouse=True)
def own_data_home(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "data"))


async def test_a_consortium_of_the_previous_release_is_upgraded_under_load_and_loses_nothing(tmp_path):
    async with old_consortium(PREVIOUS, tmp_path) as operators, old_gateway(operators) as fhir:
        alice, bob = await admit_alice(operators)
        chart = await read_as_bob_and_revoke(operators)

        await upgrade_members(operators)
        await upgrade_gateway(operators, fhir)
        await take_steps_of_0_5_0(operators)
        await operators.register("service", "service")
        await move_to_one_settings_file(operators, fhir)
        await check_backups(operators)
        await operators.load_goes_on()
        await operators.stop_load()

        await check_ledger_and_vault(operators, alice, bob, chart)
        await fhir.check_log()
        assert await example("read_through_gateway.py", fhir.token_file, fhir.base, PERMITTING) == f"{ALLERGY}\n"
        await check_chain(operators)


async def test_an_older_consortium_is_upgraded_under_load_and_adopts_the_newest_protocol_version(tmp_path):
    async with old_consortium(BEFORE_NEWEST_PROTOCOL, tmp_path) as operators:
        alice, bob = await admit_alice(operators)
        chart = await read_as_bob_and_revoke(operators)

        await upgrade_members(operators)
        await take_steps_of_0_4_0(operators)
        await take_steps_of_0_5_0(operators)
        await check_backups(operators)
        await adopt_protocol(operators)
        await operators.stop_load()
        await operators.register("service", "service")

        await check_ledger_and_vault(operators, alice, bob, chart)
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


async def read_as_bob_and_revoke(operators: Operators) -> list[str]:
    """Return Alice's chart as the old release shows it to Bob, who then loses his consent."""
    chart = records_in(await read(operators, OLD, "bob", "--all"))
    assert len(chart) == 161
    card = json.loads((operators.folder / "bob.card").read_text())
    await operators.must(OLD, "alice", "consent", "revoke", card["consent"])
    return chart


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


async def upgrade_members(operators: Operators) -> None:
    operators.start_load(OLD, DOCTORS[OLD])
    await operators.load_goes_on()
    first, *others = (name for name in operators.cluster.names if name != CITY)
    await upgrade_member(operators, first)
    operators.start_load(NEW, DOCTORS[NEW])
    for name in (CITY, *others):  # City is second, so each release's vault service meets nodes of both.
        await upgrade_member(operators, name)


async def upgrade_member(operators: Operators, name: str) -> None:
    """Upgrade one member. While it is down, every block needs the votes of all others, whichever release they run."""
    cluster = operators.cluster
    assert await version_of(operators, name) == operators.old_version
    await operators.must(OLD, name, "member", "backup", "--to", *backup_place(operators, name, "old backups"))
    if name == CITY:
        await operators.stop_vault()
    await cluster.stop(name, timeout_s=PATIENCE_S)
    await operators.load_goes_on()
    await operators.must(NEW, name, "keys", "check")
    await cluster.start(name)
    await cluster.wait_ready(name, timeout_s=PATIENCE_S)
    await operators.wait_for("ready +yes", NEW, name, "status")
    assert await version_of(operators, name) == __version__
    if name == CITY:
        await operators.start_vault(NEW)
    await operators.load_goes_on()
    await reaches(cluster, cluster.names, max(row["height"] for row in operators.reported("receipt")))


def backup_place(operators: Operators, name: str, folder: str = "daily backups") -> tuple[object, ...]:
    """Return the arguments that name one of a member's backup folders. All of them share one folder for the keys."""
    return operators.folder / folder / name, f"--keys={operators.folder / 'backup keys' / name}"


async def version_of(operators: Operators, name: str) -> str:
    """Return the release that a member's node is running."""
    (version,) = re.findall(r'node_info\{.*version="([^"]+)"', await operators.cluster.ops(name, "/metrics"))
    return version


async def upgrade_gateway(operators: Operators, fhir: Gateway) -> None:
    """Follow "Check who is who". Until now, the old gateway has run beside the new nodes and vault service."""
    await fhir.check_decisions()
    await operators.wait_for(r"\S", NEW, CITY, "naming", "show")
    await fhir.restart()
    await fhir.check_decisions()
    await operators.must(NEW, GATEWAY, "gateway", "enrol", fhir.folder)
    await operators.must(NEW, GATEWAY, "gateway", "contradicted", fhir.folder)
    assert fhir.issuer.url in (await operators.must(NEW, CITY, "naming", "show")).out


async def take_steps_of_0_4_0(operators: Operators) -> None:
    """Take the steps that remain in City's home once none of its programs runs release 0.3.0."""
    for words in (
        ("vault", "index"),
        ("member", "backup", "--keep=1", "--to", *backup_place(operators, CITY)),
        ("record", "relabel", "--less-inherited"),
        ("record", "relabel", "--less-inherited", "--renew"),
        ("patient", "joined"),
        ("audit", "exposures", f"--until={datetime.now(UTC).date()}"),
    ):
        await operators.must(NEW, CITY, *words)


async def take_steps_of_0_5_0(operators: Operators) -> None:
    """Relabel City's vault, choose the narrow rule, and repeat its erasures."""
    await operators.must(NEW, CITY, "member", "backup", "--keep=1", "--to", *backup_place(operators, CITY))
    await operators.must(NEW, CITY, "record", "relabel", "--output=json")
    await operators.must(NEW, CITY, "record", "relabel", "--renew")
    checked = await operators.run(NEW, CITY, "doctor")
    (problem,) = re.findall(r"(?m)^wrong +(.*)", checked.out)
    assert checked.status == 1 and problem.startswith("no table classifies")
    assert (await operators.must(NEW, CITY, "patient", "review", "--output=json")).data == []

    labels = operators.cluster.member(CITY).layout.labels
    labels.mkdir(exist_ok=True)
    # Building tables needs licensed releases, so City accepts that a quarter of Alice's records are unclassified.
    (labels / "settings.toml").write_text('inheritance = "narrow"\nunclassified_percent_max = 30\n')
    await operators.stop_vault()
    await operators.start_vault(NEW)
    await operators.must(NEW, CITY, "record", "relabel", "--less-inherited", "--renew")
    await operators.must(NEW, CITY, "erase", "recheck")
    await operators.must(NEW, CITY, "doctor")


async def move_to_one_settings_file(operators: Operators, fhir: Gateway) -> None:
    """Describe the hospital, and set the new vault options. The old release then refuses City's home."""
    hospital = {"host": "127.0.0.1", "issuer": fhir.issuer.url, "gateway_folder": str(fhir.folder)}
    settings = tomllib.loads((fhir.folder / "gateway.toml").read_text())
    own = {key: settings[key] for key in ("base", "listen", "ops_listen", "overlay", "limits")}
    operators.configure(hospital=hospital, gateway=own, vault={"auto_erase": True, "own_keys": True})
    checked = await operators.run(NEW, CITY, "config", "check")
    assert checked.status != 0 and "config.toml differ in" in checked.out + checked.err
    (fhir.folder / "gateway.toml").unlink()
    await operators.must(NEW, CITY, "member", "setup")
    await operators.must(NEW, CITY, "config", "check")
    await operators.stop_vault()
    await operators.cluster.stop(CITY, timeout_s=PATIENCE_S)
    await operators.cluster.start(CITY)
    await operators.cluster.wait_ready(CITY, timeout_s=PATIENCE_S)
    await operators.start_vault(NEW)
    await fhir.restart()
    await fhir.check_decisions()
    await operators.must(NEW, CITY, "doctor")


async def check_backups(operators: Operators) -> None:
    place = backup_place(operators, CITY)
    await operators.must(NEW, CITY, "member", "backup", "--keep=1", "--to", *place)
    await operators.must(NEW, CITY, "member", "drill", *place)
    # Until a vote, the old backup is the way back, although the daily ones have changed the folder of its keys.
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


async def check_ledger_and_vault(operators: Operators, alice: str, bob: str, chart: list[str]) -> None:
    await check_old_records_and_consents(operators, alice, chart)
    await run_consent_examples(operators, bob)
    await check_restriction(operators)
    await check_logs(operators, alice)
    await run_contract_examples(operators)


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
