"""`p2pledger labels`: derive label tables from the code systems that a hospital is licensed to have."""

from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, progress_lines, say, with_session
from p2pledger.extras import require_gateway_libraries
from p2pledger.primitives.errors import InvalidInput, StoreError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from p2pledger.custodian.terminology.derived import DerivedTable
    from p2pledger.custodian.terminology.roots import Roots

_FILE = click.Path(dir_okay=False, path_type=Path)
_TEXT_BYTES_MAX = 4 * 1024 * 1024
_progress_of = cache(progress_lines)


@click.group(cls=CommandGroup)
def labels() -> None:
    """Build the tables that say which codes are sensitive."""


@labels.command("roots")
def show_roots() -> None:
    """Print the roots, classes and ingredients that 'labels build' starts from, for a pharmacist to review.

    \b
    Example:
      p2pledger labels roots
    """
    from p2pledger.health.fhir.tables import shipped_text

    click.echo(shipped_text("roots.toml"), nl=False)


@labels.command()
@click.argument("releases", nargs=-1, type=click.Path(path_type=Path))
@click.option("--server", metavar="URL", help="Ask the FHIR terminology server with this base URL instead.")
@click.option("--token-file", type=_FILE, help="A file with a bearer token for that server.")
@click.option("--outgoing", type=_FILE, help="A TOML file whose table [outgoing] sets a proxy or certificates for it.")
@click.option("--roots", "roots_file", type=_FILE, help="Your own edit of what 'labels roots' prints.")
@click.option(
    "--to",
    "folder",
    type=click.Path(file_okay=False, path_type=Path),
    help="The folder for the tables. [default: labels/ in the home directory]",
)
@with_session
def build(
    session: CommandContext,
    releases: tuple[Path, ...],
    server: str | None,
    token_file: Path | None,
    outgoing: Path | None,
    roots_file: Path | None,
    folder: Path | None,
) -> None:
    """Derive label tables from releases of SNOMED CT, RxNorm and LOINC, with the names in their languages.

    Each release is a ZIP archive as you downloaded it, or its unpacked folder. Name an extension or a translation of
    SNOMED CT together with its edition. A new table replaces the earlier one of its code system. Your own CSV tables
    still override it.

    \b
    Examples:
      p2pledger labels build SnomedCT_InternationalRF2.zip RxNorm_full.zip Loinc.zip
      p2pledger labels build --server https://terminology.city.example/fhir
    """
    from p2pledger.custodian.terminology.releases import derive_from_releases
    from p2pledger.custodian.terminology.roots import Roots

    if bool(releases) == bool(server) or (not server and (token_file or outgoing)):
        raise click.UsageError("name either release files, or --server with its options")
    folder = folder or session.load_home().layout.labels
    roots = Roots(_text(roots_file), str(roots_file)) if roots_file else Roots.shipped()
    if server:
        tables = _from_server(server, token_file, outgoing, roots)
    else:
        tables = derive_from_releases(releases, roots, _progress)
    session.show_all([_write(table, roots, folder) for table in tables], ["table", "codes", "sensitive", "names"])
    say("Gateways follow the home's tables within seconds. For records in a vault, run 'p2pledger record relabel'.")


def _from_server(url: str, token_file: Path | None, outgoing: Path | None, roots: "Roots") -> "Iterator[DerivedTable]":
    require_gateway_libraries()
    from p2pledger.custodian.terminology.expansions import TerminologyServer
    from p2pledger.custodian.terminology.from_server import derive_from_server
    from p2pledger.portal.staff.sign_in import is_secure_url
    from p2pledger.service.http.outgoing import read_outgoing

    if not url.startswith(("http://", "https://")) or "@" in url:
        raise InvalidInput("--server must be a URL without a login, such as https://terminology.city.example/fhir")
    if token_file and not is_secure_url(url):
        raise InvalidInput("a token is sent only over HTTPS; give --server a URL with https://")
    token = _text(token_file).strip() if token_file else ""
    return derive_from_server(TerminologyServer(url, _progress, token, read_outgoing(outgoing)), roots, _warn)


def _write(table: "DerivedTable", roots: "Roots", folder: Path) -> dict[str, object]:
    from p2pledger.custodian.two_machines.operator_files import FILE_BYTES_MAX
    from p2pledger.home.files import make_folder, put_private, sync_folder

    path, data = folder / table.file_name, table.text(roots, f"{datetime.now(UTC):%Y-%m-%d}").encode()
    if len(data) > FILE_BYTES_MAX:
        raise InvalidInput(f"{path} would have more than {FILE_BYTES_MAX} bytes; leave out some translations")
    try:
        make_folder(folder)
        put_private(path, data)
        sync_folder(folder)
    except OSError as error:
        raise StoreError(f"{path} cannot be written: {error.strerror}") from error
    say(f"Wrote {path}")
    for warning in table.warnings:
        _warn(warning)
    return {"table": path.name, "codes": len(table.codes), "sensitive": len(table.labels), "names": len(table.names)}


def _warn(warning: str) -> None:
    say(f"warning: {warning}")


def _progress(name: str, done: int, total: int) -> None:
    _progress_of(f"Reading {name}")(done, total)


def _text(path: Path) -> str:
    from p2pledger.custodian.two_machines.operator_files import read_file
    from p2pledger.primitives.text import text_of

    if (data := read_file(path, _TEXT_BYTES_MAX)) is None:
        raise InvalidInput(f"{path} does not exist")
    return text_of(data, str(path), _TEXT_BYTES_MAX)
