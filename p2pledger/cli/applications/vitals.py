"""`p2pledger vitals`: collect vital signs, anchor them on the chain, file them as records, and prove samples."""

from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, vitals_of, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.cli.common.values import Hex
from p2pledger.cli.records.ingesting import ONE_TIME, WITHOUT_RELEASE, IngestOptions, ingest_files
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.extras import how_to_install
from p2pledger.primitives.errors import ConfigError, InvalidInput

if TYPE_CHECKING:
    from p2pledger.applications.vitals.collector import StreamMinute
    from p2pledger.applications.vitals.exports import ExportSummary
    from p2pledger.applications.vitals.filing import VitalsFiling
    from p2pledger.applications.vitals.minutes import GatewayFolder
    from p2pledger.applications.vitals.mqtt import BrokerFeed
    from p2pledger.client.ledger import LedgerClient

_DEVICES_SHOWN = 5


@click.group(cls=CommandGroup, epilog="\b\nExample:\n  p2pledger vitals take monitor.ndjson")
def vitals() -> None:
    """Collect vital signs, anchor them on the chain, file them as records, and prove samples."""


@vitals.command("serve")
@click.option("--listen", default="127.0.0.1:7427", show_default=True, help="The address to which monitors connect.")
@click.option("--senders", help="The IP addresses or networks that may connect, separated by commas. [default: any]")
@click.option(
    "--mqtt", metavar="mqtt[s]://[USER@]HOST[:PORT]/TOPIC", help="Also receive lines from this MQTT 5 broker."
)
@click.option("--mqtt-password", type=FILE, help="A file with USER's password. Others must not be able to read it.")
@click.option("--mqtt-ca", type=FILE, help="The broker's CA certificate, in PEM. [default: this machine's CAs]")
@with_connection
def serve(
    connection: Connection,
    listen: str,
    senders: str | None,
    mqtt: str | None,
    mqtt_password: Path | None,
    mqtt_ca: Path | None,
) -> None:
    """Receive samples from bedside monitors, and commit to them on the chain once a minute."""
    from p2pledger.applications.vitals.process import MonitorInputs, VitalsProcess
    from p2pledger.applications.vitals.senders import AllowedSenders
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.client.ledger import open_ledger
    from p2pledger.home.config import Address

    address, folder, account = Address.parse(listen), vitals_of(connection), connection.organisation().account
    nodes, epochs = connection.nodes(), connection.epochs()
    if mqtt is None and (mqtt_password or mqtt_ca):
        raise InvalidInput("--mqtt-password and --mqtt-ca need --mqtt, which names the broker")
    allowed = AllowedSenders() if senders is None else AllowedSenders.parse(senders)
    feed = None if mqtt is None else _feed(folder, mqtt, mqtt_password, mqtt_ca)

    def connect() -> "AbstractAsyncContextManager[LedgerClient]":
        return open_ledger(epochs.charters.founding, nodes, account, now_s=lambda: now_ms() / 1000, epochs=epochs)

    inputs = MonitorInputs(address, allowed, feed)
    VitalsProcess(connection.home(), folder, connect, now_ms, say).run(inputs)


def _feed(folder: "GatewayFolder", url: str, password_file: Path | None, authority: Path | None) -> "BrokerFeed":
    from p2pledger.home.files import read_private

    try:
        from p2pledger.applications.vitals.mqtt import BrokerFeed, broker_at
    except ImportError as error:
        raise ConfigError(f"--mqtt needs an optional library: {how_to_install('mqtt')}") from error
    try:
        password = None if password_file is None else read_private(password_file, 4_096).decode().rstrip("\r\n")
    except (FileNotFoundError, UnicodeDecodeError) as error:
        raise ConfigError(
            f"{password_file} does not exist or is not text; it must hold the broker's password"
        ) from error
    broker = broker_at(url, password, authority)
    return BrokerFeed(broker, folder.gateway, say, folder.remember_topic(broker.topic))


@vitals.command("take")
@click.argument("files", type=FILE, nargs=-1, required=True)
@click.option("--again", is_flag=True, help="Also ingest files that this gateway has ingested before.")
@with_connection
def take(connection: Connection, files: tuple[Path, ...], again: bool) -> None:
    """Ingest FILES that monitors have exported, and anchor their samples on the chain.

    A file is CSV, NDJSON with samples or Observations, or a FHIR Bundle of Observations. If any line is refused,
    nothing is stored. Stop 'vitals serve' first.
    """
    from p2pledger.applications.vitals.anchors import anchor_all
    from p2pledger.applications.vitals.exports import take_exports
    from p2pledger.cli.common.clock import now_ms

    folder = vitals_of(connection)
    summary = take_exports(folder, files, now_ms(), again=again)
    _warn_of(summary)
    anchored = connection.ask(connection.organisation().account, lambda ledger: anchor_all(ledger, folder))
    connection.session.show(
        {
            "samples": summary.samples,
            "streams": len(summary.streams),
            **{fault: summary.faults[fault] for fault in ("missing", "repeated", "reordered", "conflicting")},
            "empty": summary.without_value,
            "anchors": anchored,
        }
    )


def _warn_of(summary: "ExportSummary") -> None:
    for name in summary.known_files:
        say(f"{name} was ingested before, so its samples count as repeated; pass --again to ingest it once more")
    if summary.notes:
        say(f"warning: kept as notes, without interpreting them: {', '.join(map(repr, sorted(summary.notes)))}")
    if conflicting := summary.faults["conflicting"]:
        say(f"warning: {counted(conflicting, 'sample has', 'samples have')} the time of another; all values are kept")
    if summary.in_future:
        say(f"warning: {counted(summary.in_future, 'sample is', 'samples are')} dated in the future; check the clocks")


@vitals.command("file")
@click.option("--beds", type=FILE, required=True, help="A CSV table: device, patient (FHIR id), from, until.")
@click.option(
    "--patients",
    type=FILE,
    required=True,
    help="A CSV table of FHIR id and patient card or pid, as for 'record ingest'.",
)
@ONE_TIME
@WITHOUT_RELEASE
@with_connection
def file(connection: Connection, beds: Path, patients: Path, one_time: bool, without_release: bool) -> None:
    """Store collected samples as records of the patients they were taken from.

    Only samples that are already anchored on the chain are stored. Run this once an hour.
    """
    from p2pledger.applications.vitals.beds import read_stays, unused_columns
    from p2pledger.applications.vitals.filing import records_to_file
    from p2pledger.cli.records.patients import patients_given
    from p2pledger.home.files import read_text

    folder, bed_list = vitals_of(connection), read_text(beds, 64 * 1024 * 1024)
    stays, known = read_stays(bed_list, beds.name), patients_given((), patients)
    if unused := unused_columns(bed_list):
        say(f"warning: these columns of {beds.name} are not used: {', '.join(map(repr, unused))}")
    key, stays = connection.organisation().custodian.derived(b"vitals"), [one for one in stays if one.patient in known]
    with records_to_file(folder, stays, key) as (filing, records):
        _tell_unfiled(filing)
        if records is None:
            say("there is nothing to file")
        else:
            _ingest(connection, records, patients, one_time, without_release)


def _tell_unfiled(filing: "VitalsFiling") -> None:
    for reason in dict.fromkeys(reason for reason, _ in filing.unfiled):
        by_device = {device: number for (why, device), number in filing.unfiled.items() if why is reason}
        shown = ", ".join(map(repr, sorted(by_device)[:_DEVICES_SHOWN]))
        more = f" and {len(by_device) - _DEVICES_SHOWN} more" if len(by_device) > _DEVICES_SHOWN else ""
        samples = counted(sum(by_device.values()), "sample")
        say(f"warning: not filed, and kept by the gateway: {samples} from {shown}{more}, {reason.value}")
    if filing.unprovable:
        say(
            f"warning: {counted(filing.unprovable, 'sample is', 'samples are')} filed without a proof, because a stay "
            "began or ended within the same anchored minute and the proof would reveal somebody else's samples"
        )


def _ingest(connection: Connection, records: Path, patients: Path, one_time: bool, without_release: bool) -> None:
    """Ingest the records. Raises InvalidInput if it left out anything other than an outdated version."""
    from p2pledger.custodian.ingest.reingest import OLDER_VERSION

    left_out = records.with_name("left-out.csv")
    ingest_files(
        connection, [records], IngestOptions((), patients, None, left_out, one_time, without_release, yes=True)
    )
    if any(not line.startswith(OLDER_VERSION) for line in left_out.read_text("utf-8").splitlines()[1:]):
        raise InvalidInput("some samples did not become records (see above), so the gateway keeps all minutes")


@vitals.command("prove")
@click.argument("record", type=FILE)
@click.option("--time", "taken", required=True, help="When the sample was taken, like 2026-12-23T08:00:00Z.")
@click.option("--to", "target", type=FILE, required=True, help="Write the proof here.")
@with_connection
def prove(connection: Connection, record: Path, taken: str, target: Path) -> None:
    """Write a proof of one sample in RECORD, an Observation made by 'vitals file' and saved by 'record open'."""
    from p2pledger.applications.vitals.anchors import PROOF_BYTES_MAX, minute_with_sample
    from p2pledger.applications.vitals.anchors import prove as write
    from p2pledger.cli.common.values import Instant
    from p2pledger.consensus.anchor import ReceiptEvidence
    from p2pledger.home.files import read_text, write_new
    from p2pledger.primitives.codec import decode

    time_ms = Instant().convert(taken, None, None)
    wanted = minute_with_sample(read_text(record, PROOF_BYTES_MAX), time_ms)
    if wanted is None:
        raise InvalidInput(
            f"{record} has no provable sample at {taken}. Check the time. Samples from the minute in which a stay "
            "began or ended are filed without a proof"
        )
    folder, epochs = vitals_of(connection), connection.epochs()
    evidence = decode(ReceiptEvidence, folder.proof(wanted.number), PROOF_BYTES_MAX)
    if not epochs.reaches(evidence.anchor):  # The home's cache lacks the changes of members since the genesis.
        connection.ask(connection.organisation().account, lambda ledger: ledger.update_epochs())
    write_new(target, write(connection.founding(), epochs.passages_to(evidence.anchor), folder, wanted), 0o600)
    say(f"anybody can check the proof with: p2pledger vitals verify {target.name}")


@vitals.command("verify")
@click.argument("proof", type=FILE)
@click.option("--chain", type=Hex(32), metavar="HASH", help="The consortium's chain id. [default: shown, not checked]")
@with_session
def verify(session: CommandContext, proof: Path, chain: bytes | None) -> None:
    """Check PROOF offline, and show the samples that it proves."""
    from p2pledger.applications.vitals.anchors import PROOF_BYTES_MAX, check_proof
    from p2pledger.home.files import read_bounded
    from p2pledger.primitives.ids import ChainId

    wanted = None if chain is None else ChainId(chain)
    stream, fixed_ms, found = check_proof(read_bounded(proof, PROOF_BYTES_MAX), wanted)
    rows = _rows(stream)
    session.show_all(rows, list(dict.fromkeys(name for row in rows for name in row if name != "time_ms")))
    say(f"{stream.code!r} from device {stream.device!r}, anchored on chain {found.hex()} by {moment(fixed_ms)}")
    if stream.observation:
        say(f"the proof covers the whole Observation: {stream.observation}")
    if stream.faults:
        say(f"the gateway counted these faults: {stream.faults}")


def _rows(stream: "StreamMinute") -> list[dict[str, object]]:
    """Return a row for each proven sample, with whatever details qualify its value."""
    from msgspec.structs import asdict

    from p2pledger.applications.vitals.samples import Sample, SampleDetails, samples_of_observation

    samples = [Sample(stream.device, stream.code, stream.unit, *one, stream.details) for one in stream.readings]
    usual, rows = asdict(SampleDetails()), []
    for one in samples_of_observation(stream.observation) if stream.observation else samples:
        row = {"time": moment(one.time_ms), "value": one.value, "unit": one.unit, "code": one.code}
        details = asdict(one.details or SampleDetails())
        rows.append(row | {name: text for name, text in details.items() if text != usual[name]})
        rows[-1]["time_ms"] = one.time_ms
    return rows
