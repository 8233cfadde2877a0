"""`p2pledger medicine serve`: capture and query EPCIS events over HTTP."""

from pathlib import Path

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.extras import how_to_install
from p2pledger.home.paths import exists
from p2pledger.moved import names_of
from p2pledger.primitives.errors import ConfigError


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
    from p2pledger.applications.medicines.capture import CaptureOptions, read_partners
    from p2pledger.applications.medicines.capture_setup import contacts
    from p2pledger.home.config import Address
    from p2pledger.home.files import read_text

    try:
        from p2pledger.applications.medicines.server.process import run_epcis_server
    except ImportError as error:
        raise ConfigError(f"the EPCIS server needs optional libraries: {how_to_install('gateway')}") from error
    if certificate is None and Address.parse(listen).host not in ("127.0.0.1", "::1", "localhost"):
        raise ConfigError(f"the token would cross the network in the clear: {listen} needs --certificate")
    known = {} if partners is None else read_partners(read_text(partners), partners.name)
    unsaid = CaptureOptions(contacts=contacts(connection, tell), partners=known)
    run_epcis_server(connection, unsaid, _token(token), listen, certificate)


def _token(file: Path) -> bytes:
    import secrets

    from p2pledger.home.files import write_new
    from p2pledger.home.home import load_seed

    if not exists(file):
        write_new(file, secrets.token_hex(32).encode() + b"\n", 0o600)
        say(f"{file} has a new token: whoever sends it acts for this organisation")
    return load_seed(file).hex().encode()


__getattr__ = names_of(__name__)
