"""`p2pledger medicine serve`: capture and query EPCIS events over HTTP."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.extras import how_to_install
from p2pledger.primitives.errors import ConfigError, InvalidInput

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from p2pledger.medicines.capture import CaptureOptions
    from p2pledger.medicines.epcis.events import Event
    from p2pledger.medicines.server.capture import Steps


@click.command("serve")
@click.option("--listen", default="127.0.0.1:7428", show_default=True, help="The address to listen on.")
@click.option("--token", type=FILE, required=True, help="The file with the bearer token; created if it is missing.")
@click.option("--certificate", type=FILE, help="A PEM file with the TLS certificate and key; required off loopback.")
@click.option("--partners", type=FILE, help="A CSV file with the columns 'gln' and 'address', to route shipments.")
@click.option("--tell", multiple=True, metavar="ORGANISATION", help="As for 'medicine receive'.")
@with_connection
def serve(
    connection: Connection,
    listen: str,
    token: Path,
    certificate: Path | None,
    partners: Path | None,
    tell: tuple[str, ...],
) -> None:
    """Serve the EPCIS 2.0 capture and query interfaces, such as /capture, /events, /epcs and /queries.

    A POST accepts the options of 'medicine capture' as query parameters: to, pack, units and keepOnly=true.
    """
    from functools import partial

    import trio

    from p2pledger.cli.applications import medicine_documents as documents
    from p2pledger.medicines.capture import CaptureOptions, read_partners
    from p2pledger.node.config import Address
    from p2pledger.node.home.home import read_text
    from p2pledger.service.runner import Runner, Service, prepare_process

    try:
        from p2pledger.http.service import port_config, serve_http
        from p2pledger.medicines.server.app import epcis_app
        from p2pledger.medicines.server.capture import EpcisCaptureHandler
        from p2pledger.medicines.server.query import EpcisQueryHandler
    except ImportError as error:
        raise ConfigError(f"the EPCIS server needs optional libraries: {how_to_install('gateway')}") from error
    if certificate is None and Address.parse(listen).host not in ("127.0.0.1", "::1", "localhost"):
        raise ConfigError(f"the token would cross the network in the clear: {listen} needs --certificate")
    known = {} if partners is None else read_partners(read_text(partners), partners.name)
    unsaid = CaptureOptions(contacts=documents.contacts(connection, tell), partners=known)
    tables = documents.tables(connection)
    capture = EpcisCaptureHandler(partial(plan, connection, unsaid), documents.now, tables)
    app = epcis_app(capture, EpcisQueryHandler(tables, documents.now), _token(token))

    async def main(service: Service) -> None:
        async with service.tasks() as nursery:
            say(f"listening on {await serve_http(service, app, port)}")
            nursery.start_soon(capture.run)
            await service.until_stopped()

    port = port_config(listen, certificate)
    prepare_process()
    trio.run(Runner().run, main)


def plan(
    connection: Connection, unsaid: "CaptureOptions", events: "Sequence[Event]", given: "Mapping[str, str]"
) -> "Steps":
    """Validate a request's events and parameters, and return the steps that capture them. Raises InvalidInput."""
    import re
    from dataclasses import replace

    from p2pledger.cli.applications.medicine import _pack_name
    from p2pledger.cli.applications.medicine_documents import capture_job
    from p2pledger.primitives.ids import AccountKey

    forms = {"to": "[0-9a-fA-F]{64}", "pack": "[0-9]{18}", "units": "[1-9][0-9]{0,8}", "keepOnly": "true|false"}
    for name, value in given.items():
        if name not in forms or not re.fullmatch(forms[name], value):
            raise InvalidInput(f"parameter {name[:100]!r} is not one of to=ADDRESS, pack=SSCC, units=N, keepOnly=true")
    said = replace(
        unsaid,
        to=AccountKey(bytes.fromhex(given["to"])) if "to" in given else None,
        pack=_pack_name(given["pack"]) if "pack" in given else None,
        units=int(given["units"]) if "units" in given else None,
    )
    job = capture_job(connection, events, None if given.get("keepOnly") == "true" else said)
    job.plan()  # Refuse the document now if we can. `run` plans again, after the jobs that are ahead of this one.
    return job.run()


def _token(file: Path) -> bytes:
    import secrets

    from p2pledger.node.home.home import load_seed, write_new

    if not file.exists():
        write_new(file, secrets.token_hex(32).encode() + b"\n", 0o600)
        say(f"{file} has a new token: whoever sends it acts for this organisation")
    return load_seed(file).hex().encode()
