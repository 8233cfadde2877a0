"""`p2pledger vitals`: from monitors to the chain, and into patients' records."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.cli.common.values import Hex
from p2pledger.cli.records.record_ingest import ONE_TIME, WITHOUT_RELEASE
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import ConfigError, InvalidInput

if TYPE_CHECKING:
    from collections.abc import Iterator

    from p2pledger.vitals.minutes import GatewayFolder
    from p2pledger.vitals.mqtt import BrokerFeed
    from p2pledger.vitals.observations import ProvenMinute, Stay
    from p2pledger.vitals.samples import Sample


@click.group(cls=CommandGroup, epilog="\b\nExample:\n  p2pledger vitals take monitor.ndjson")
def vitals() -> None:
    """Take in vital signs, fix them on the chain, file them as records, prove samples."""


@vitals.command("serve")
@click.option("--listen", default="127.0.0.1:7427", show_default=True, help="Where monitors send their lines.")
@click.option("--mqtt", metavar="mqtt[s]://[USER@]HOST[:PORT]/TOPIC", help="Also take lines from this MQTT 5 broker.")
@click.option("--mqtt-password", type=FILE, help="A file that only you can read, with USER's password.")
@click.option("--mqtt-ca", type=FILE, help="PEM: who has signed the broker's certificate. [default: this machine's]")
@with_connection
def serve(
    connection: Connection, listen: str, mqtt: str | None, mqtt_password: Path | None, mqtt_ca: Path | None
) -> None:
    """Run the gateway: monitors send a line for each sample, and each minute is fixed on the chain."""
    import trio

    from p2pledger.cli.common.clock import now_ms
    from p2pledger.client.ledger import open_ledger
    from p2pledger.node.config import Address
    from p2pledger.vitals.anchors import anchor_all
    from p2pledger.vitals.server import VitalsService

    address, folder, account = Address.parse(listen), _folder(connection), connection.organisation().account
    nodes, epochs = connection.nodes(), connection.epochs()
    if mqtt is None and (mqtt_password or mqtt_ca):
        raise InvalidInput("name the broker with --mqtt")
    feed = None if mqtt is None else _feed(folder, mqtt, mqtt_password, mqtt_ca)

    async def main() -> None:
        async def anchor() -> None:
            founding = epochs.charters.founding
            async with open_ledger(founding, nodes, account, now_s=lambda: now_ms() / 1000, epochs=epochs) as ledger:
                await anchor_all(ledger, folder)

        listeners = await trio.open_tcp_listeners(address.port, host=address.host)
        host, port = listeners[0].socket.getsockname()[:2]
        say(f"listening on {host}:{port}")
        service = VitalsService(folder, now_ms, anchor, say, collector)
        async with trio.open_nursery() as nursery:
            if feed is not None:
                nursery.start_soon(feed.run, service.keep)
            await service.run(listeners)

    with folder.taking() as collector:
        trio.run(main)


def _feed(folder: "GatewayFolder", url: str, password_file: Path | None, authority: Path | None) -> "BrokerFeed":
    from p2pledger.storage.files import read_private

    try:
        from p2pledger.vitals.mqtt import BrokerFeed, broker_at
    except ImportError as error:
        raise ConfigError("--mqtt needs more libraries: pip install 'p2pledger[mqtt]'") from error
    try:
        password = None if password_file is None else read_private(password_file, 4_096).decode().rstrip("\r\n")
    except (FileNotFoundError, UnicodeDecodeError) as error:
        raise ConfigError(f"{password_file} is no file with a password") from error
    return BrokerFeed(broker_at(url, password, authority), folder.gateway, say)


@vitals.command("take")
@click.argument("files", type=FILE, nargs=-1, required=True)
@with_connection
def take(connection: Connection, files: tuple[Path, ...]) -> None:
    """Take in FILES that monitors have exported (NDJSON, Observations, CSV), and fix them on the chain."""
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.vitals.anchors import anchor_all

    folder = _folder(connection)
    count = 0
    with folder.taking() as collector:
        for path in files:
            for samples in _read(path):
                collector.add(samples, samples[0].time_ms)
                count += len(samples)
        closed_ms = now_ms()
        streams = collector.close(closed_ms)
        if streams:
            folder.close(streams, closed_ms)
        elif not count:
            raise InvalidInput("there is no sample in these files")
    anchored = connection.ask(connection.organisation().account, lambda ledger: anchor_all(ledger, folder))
    connection.session.show(
        {
            "samples": count,
            "streams": len(streams),
            "missing": sum(one.missing for one in streams),
            "repeated": collector.repeated,
            "reordered": sum(one.reordered for one in streams),
            "anchors": anchored,
        }
    )


def _read(path: Path) -> "Iterator[list[Sample]]":
    """Batches of samples in the order of the file; raises InvalidInput naming the line."""
    from p2pledger.vitals.samples import read_file

    with path.open("rb") as file:
        yield from read_file(file, path.name)


@vitals.command("file")
@click.option("--beds", type=FILE, required=True, help="CSV: device, patient (FHIR id), from, until.")
@click.option("--patients", type=FILE, required=True, help="CSV: FHIR id, card or pid, as for 'record ingest'.")
@ONE_TIME
@WITHOUT_RELEASE
@with_connection
def file(connection: Connection, beds: Path, patients: Path, one_time: bool, without_release: bool) -> None:
    """Put fixed minutes into the records of those who were measured. Run it once an hour."""
    from p2pledger.cli.main import root
    from p2pledger.cli.records.patients import patients_given
    from p2pledger.node.home.home import read_text
    from p2pledger.vitals.observations import observations, read_stays

    folder, stays = _folder(connection), read_stays(read_text(beds, 64 * 1024 * 1024), beds.name)
    known = patients_given((), patients)
    stays = [stay for stay in stays if stay.patient in known]
    done = sorted(set(folder.minutes()) - set(folder.unproven()))
    found, nobody = _by_patient(folder, done, stays)
    if nobody:
        say(
            f"{counted(nobody, 'minute of a stream was', 'minutes of streams were')} "
            "measured on nobody whom both tables name: such minutes stay here"
        )
    if not found:
        say("there is nothing to file")
        return
    with folder.filing() as scratch:
        records, left_out = scratch / "Observation.ndjson", scratch / "left-out.csv"
        records.write_bytes(b"\n".join(observations(found)) + b"\n")
        options = [f"--home={connection.home().layout.root}", f"--output={connection.session.form}"]
        options += [f"--node={one}" for one in connection.node_texts]
        options += ["--one-time"] * one_time + ["--without-release"] * without_release
        ingest = [
            "record",
            "ingest",
            str(records),
            f"--left-out={left_out}",
            f"--patients={patients}",
            "--yes",
            *options,
        ]
        root.main(ingest, standalone_mode=False)
        if left_out.read_bytes().splitlines()[1:]:
            raise InvalidInput("some samples did not become records, so all minutes stay here")
        _take_out(folder, done, stays)


def _by_patient(
    folder: "GatewayFolder", numbers: list[int], stays: "list[Stay]"
) -> "tuple[dict[str, list[ProvenMinute]], int]":
    """Whose minutes these are, and how many are nobody's."""
    from p2pledger.vitals.observations import proven_minutes, whose

    found: dict[str, list[ProvenMinute]] = {}
    nobody = 0
    for number in numbers:
        for one in proven_minutes(folder.minute(number)):
            patient = whose(one.stream, stays)
            if patient is None:
                nobody += 1
            else:
                found.setdefault(patient, []).append(one)
    return found, nobody


def _take_out(folder: "GatewayFolder", numbers: list[int], stays: "list[Stay]") -> None:
    """What is in the records now stays nowhere else."""
    from msgspec.structs import replace

    from p2pledger.vitals.observations import whose

    for number in numbers:
        minute = folder.minute(number)
        left = tuple((place, stream) for place, stream in minute.streams if whose(stream, stays) is None)
        if left:
            folder.keep(replace(minute, streams=left))
        else:
            folder.drop(number)


@vitals.command("prove")
@click.argument("record", type=FILE)
@click.option("--time", "taken", required=True, help="When the sample was taken, like 2026-12-23T08:00:00Z.")
@click.option("--to", "target", type=FILE, required=True, help="Write the proof here.")
@with_connection
def prove(connection: Connection, record: Path, taken: str, target: Path) -> None:
    """Prove a sample of RECORD, an Observation that 'vitals file' has made and 'record open' has opened."""
    from p2pledger.cli.common.values import Instant
    from p2pledger.consensus.anchor import ReceiptEvidence
    from p2pledger.node.home.home import read_text, write_new
    from p2pledger.primitives.codec import decode
    from p2pledger.primitives.json_text import read_json
    from p2pledger.vitals.anchors import PROOF_BYTES_MAX
    from p2pledger.vitals.anchors import prove as write
    from p2pledger.vitals.observations import ProvenMinute, minutes_in

    time_ms = Instant().convert(taken, None, None)
    parts = read_json(read_text(record, PROOF_BYTES_MAX), "a record")
    minutes = (decode(ProvenMinute, data, PROOF_BYTES_MAX) for data in minutes_in(parts))
    wanted = next((one for one in minutes if one.stream.start_ms <= time_ms <= one.stream.end_ms), None)
    if wanted is None:
        raise InvalidInput(f"{record} has no sample of {taken}")
    folder, epochs = _folder(connection), connection.epochs()
    evidence = decode(ReceiptEvidence, folder.proof(wanted.number), PROOF_BYTES_MAX)
    write_new(target, write(connection.founding(), epochs.passages_to(evidence.anchor), folder, wanted), 0o600)
    say(f"anybody can check it: p2pledger vitals verify {target.name}")


@vitals.command("verify")
@click.argument("proof", type=FILE)
@click.option("--chain", type=Hex(32), metavar="HASH", help="The consortium's chain id. [default: shown, not checked]")
@with_session
def verify(session: CommandContext, proof: Path, chain: bytes | None) -> None:
    """Check PROOF offline, and show the samples that it proves."""
    from p2pledger.node.home.home import read_bounded
    from p2pledger.primitives.ids import ChainId
    from p2pledger.vitals.anchors import PROOF_BYTES_MAX, check_proof

    wanted = None if chain is None else ChainId(chain)
    stream, fixed_ms, found = check_proof(read_bounded(proof, PROOF_BYTES_MAX), wanted)
    rows = [{"time": moment(time), "value": value, "unit": stream.unit} for time, value in stream.samples]
    session.show_all(rows, ["time", "value", "unit"])
    say(f"{stream.code} of device {stream.device}, fixed on chain {found.hex()} by {moment(fixed_ms)}")
    if stream.faults:
        say(f"the gateway has noted samples as {stream.faults}")


def _folder(connection: Connection) -> "GatewayFolder":
    from p2pledger.vitals.minutes import GatewayFolder

    return GatewayFolder(connection.home().layout.vitals, connection.organisation().custodian.box)
