"""`p2pledger gateway`: set up and run the FHIR gateway for a hospital's existing systems."""

import gc
from importlib.util import find_spec
from pathlib import Path

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup, LazyCommands
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.client.plurals import counted
from p2pledger.extras import how_to_install, require_gateway_libraries
from p2pledger.home.paths import exists
from p2pledger.moved import names_of
from p2pledger.primitives.errors import ConfigError, InvalidInput, StoreError
from p2pledger.primitives.key_values import parse_pairs

FOLDER = click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
_OVERRIDES = click.option(
    "--set",
    "overrides",
    multiple=True,
    metavar="KEY=VALUE",
    help="Use this value instead of the one in gateway.toml, such as listen=0.0.0.0:8443. Can be repeated.",
)
_HEADER = "Authorization: Bearer "


@click.group(cls=CommandGroup, commands=LazyCommands({"enrol": "services.gateway_enrol:enrol"}))
def gateway() -> None:
    """Run a FHIR R4 gateway that enforces consents and logs every access.

    The gateway sits in front of a hospital's own FHIR server or its vault. To see one at work, run 'gateway try'.
    """
    require_gateway_libraries()


@gateway.command("init")
@FOLDER
@click.option("--base", required=True, metavar="URL", help="The URL at which clients reach the gateway.")
@click.option(
    "--upstream", metavar="URL", help="The URL of the upstream FHIR R4 server. Leave it out with --set mode=vault."
)
@click.option(
    "--issuer",
    required=True,
    metavar="URL",
    help="The identity provider's issuer URL, exactly as it appears in its tokens.",
)
@click.option(
    "--authorise", is_flag=True, help="Add the gateway's key to this home's config.toml, for the vault service."
)
@click.option(
    "--set",
    "settings",
    multiple=True,
    metavar="KEY=VALUE",
    help="Another setting for gateway.toml, such as tokens.subject_claim=oid. Can be repeated.",
)
@with_connection
def init(connection: Connection, folder: Path, authorise: bool, settings: tuple[str, ...], **urls: str) -> None:
    """Create FOLDER with the settings and keys of a gateway for this home's member.

    You can move the folder to another machine.

    \b
    Example:
      p2pledger gateway init gw --authorise \\
          --base https://fhir.example.org \\
          --upstream http://127.0.0.1:8080/fhir \\
          --issuer https://login.example.org
    """
    from p2pledger.custodian.ingest.label_settings import DEFAULTS, NEW_DEFAULTS
    from p2pledger.gateway import folder as folders
    from p2pledger.home.files import write_new

    if (authorise or settings) and find_spec("tomlkit") is None:
        raise ConfigError(f"--authorise and --set need tomlkit: {how_to_install('gateway')}")
    home = connection.home()
    name = home.card.name if home.is_founder else home.node.hex()  # A node id works without asking a node.
    listen = home.config.client_listen
    where = folders.Addresses(**urls, node=f"{listen}={name}", office=f"{home.config.vault_listen}={name}")
    genesis = home.layout.genesis.read_bytes()
    account = folders.create(folder, where, genesis, home.card.organisation, parse_pairs(settings))
    if not home.config.vault.gateways and not exists(home.layout.root / DEFAULTS):
        write_new(folder / DEFAULTS, NEW_DEFAULTS)  # A further gateway must label as the existing ones do.
    if authorise:
        try:
            folders.authorise(home.layout.config, account)
        except (ConfigError, StoreError) as error:
            raise ConfigError(
                f"{folder} is ready, but its key was not stored: {error}. Add this line under [vault.gateways] in "
                f'{home.layout.config}: fhir = "{account.hex()}"'
            ) from error
        say(f"{folder} is ready, and {home.layout.config} lists its key under [vault.gateways].")
    else:
        say(
            f"{folder} is ready. To let it use the vault service, add this line under [vault.gateways] in "
            f'{home.layout.config}:\n  fhir = "{account.hex()}"'
        )
    say(
        f"Next, list your staff in {home.layout.root / home.config.vault.staff}, start or restart 'p2pledger vault "
        f"serve', and run 'p2pledger gateway start {folder}'."
    )


@gateway.command("check")
@click.argument("folder", required=False, type=click.Path(file_okay=False, path_type=Path))
@click.option(
    "--staff",
    type=FILE,
    help="Show what this staff list grants, with the staff.toml beside it and without users from SCIM. "
    "Without FOLDER, no service is asked and nothing is changed, so you can do this before an upgrade.",
)
@_OVERRIDES
@with_session
def check(session: CommandContext, folder: Path | None, staff: Path | None, overrides: tuple[str, ...]) -> None:
    """Check the settings in FOLDER, the services that the gateway depends on, and the staff list.

    It lists each value in the staff list, with the number of people who have it and what they may do. Exits with
    status 1 if something is wrong.

    Codes and security labels of the upstream server that no table knows are added to unclassified.csv, for you to
    classify. That file is in the home if its config.toml describes this gateway, and otherwise in FOLDER.

    \b
    Examples:
      p2pledger gateway check gw
      p2pledger gateway check --staff /var/lib/p2pledger/staff.csv
    """
    from p2pledger.cli.services.gateway_check import check_and_show
    from p2pledger.gateway.setup_loader import load_gateway_setup

    if folder is None and staff is None:
        raise click.UsageError("give the gateway's FOLDER, or --staff FILE")
    if not check_and_show(session, None if folder is None else load_gateway_setup(session, folder, overrides), staff):
        raise click.exceptions.Exit(1)


@gateway.command("store-cards")
@FOLDER
@click.argument("cards", nargs=-1, required=True, type=FILE)
@with_session
def store_cards(session: CommandContext, folder: Path, cards: tuple[Path, ...]) -> None:
    """Store patients' consent CARDS with the vault service, which presents them on behalf of staff."""
    import trio

    from p2pledger.cli.consents.signing import read_card
    from p2pledger.gateway.setup_loader import load_gateway_setup
    from p2pledger.gateway.wiring import store_consent_cards

    trio.run(store_consent_cards, load_gateway_setup(session, folder), [read_card(path) for path in cards])
    say(f"{counted(len(cards), 'consent card is', 'consent cards are')} stored")


@gateway.command("contradicted")
@FOLDER
@click.option(
    "--reviewed",
    multiple=True,
    metavar="ACCESS",
    help="Remove this access from the list, after printing it. Can be repeated.",
)
@with_session
def contradicted(session: CommandContext, folder: Path, reviewed: tuple[str, ...]) -> None:
    """List the accesses that showed records which the chain then did not allow, for the privacy officer to review.

    All gateways that share a database have the same list. Removing an access does not change the patient's log.

    \b
    Examples:
      p2pledger gateway contradicted gw
      p2pledger gateway contradicted gw --reviewed 7032676f6af1c2d3a1b2c3d4e5f60718
    """
    from p2pledger.cli.services.gateway_contradicted import list_or_remove
    from p2pledger.gateway.setup_loader import load_gateway_setup

    list_or_remove(session, load_gateway_setup(session, folder).open_stores(), reviewed)


@gateway.command("start")
@click.argument("folder", required=False, type=click.Path(file_okay=False, path_type=Path))
@click.option(
    "--vault",
    "vaults",
    multiple=True,
    metavar="HOST:PORT=NAME",
    help="With --wallet: a vault service that holds your records. Can be repeated.",
)
@click.option(
    "--port",
    type=click.IntRange(0, 65_535),
    default=8443,
    show_default=True,
    help="With --wallet: the local port to listen on.",
)
@_OVERRIDES
@with_connection
def start(
    connection: Connection, folder: Path | None, vaults: tuple[str, ...], port: int, overrides: tuple[str, ...]
) -> None:
    """Run the gateway that is configured in FOLDER.

    Patients can instead run a personal gateway to their own records, with --wallet and --vault. SIGTERM stops the
    gateway.

    \b
    Example:
      p2pledger gateway start gw
    """
    from p2pledger.gateway.serve import run_process
    from p2pledger.gateway.setup_loader import load_gateway_setup
    from p2pledger.gateway.workers import run_workers
    from p2pledger.service.runner import prepare_process

    if folder is None:
        if overrides:
            raise InvalidInput("--set overrides the settings in a gateway's folder, so specify FOLDER")
        _start_own(connection, vaults, port)
        return
    setup = load_gateway_setup(connection.session, folder, overrides)
    prepare_process(setup.config.log_level, setup.config.log_format)
    gc.freeze()  # Otherwise every full garbage collection scans all modules, and delays every response.
    gc.set_threshold(10_000)  # Parsed records are many small containers without cycles.
    run_workers(setup, run_process)


def _start_own(connection: Connection, vaults: tuple[str, ...], port: int) -> None:
    """Run a patient's personal gateway, for programs on this machine."""
    import tempfile

    import trio

    from p2pledger.gateway.patient_gateway import PatientCustodian, PatientGatewaySetup
    from p2pledger.gateway.serve import run_patient_gateway
    from p2pledger.sdk.lookups import member_of, vault_address
    from p2pledger.service.logs import configure_logs

    if connection.wallet_file is None or not vaults:
        raise InvalidInput(
            "specify the gateway's FOLDER. For a patient's personal gateway, use --wallet FILE and --vault "
            "HOST:PORT=NAME"
        )
    wallet, custodians = connection.wallet(), list[PatientCustodian]()
    connection.locator().try_refresh()
    for text in vaults:
        where = vault_address(connection, text)
        member = member_of(connection, where.node)
        if member is None:
            raise InvalidInput(f"--vault {text} does not name a member's node")
        custodians.append(PatientCustodian(member.name, wallet.at(member.organisation), where))
    token = connection.wallet_file.with_name(f"{connection.wallet_file.name}.token")
    configure_logs("warning", "console")
    with tempfile.TemporaryDirectory(prefix="p2pledger-own-") as folder:
        own = PatientGatewaySetup(own_token(token), custodians, connection.nodes(), connection.epochs(), Path(folder))

        def started(urls: list[str]) -> None:
            for url in urls:
                say(f"curl -H @{token} {url}/Patient")

        trio.run(run_patient_gateway, own, port, started)


@gateway.command("try")
@click.option("--once", is_flag=True, help="Exit after running the examples.")
@click.option("--vault", is_flag=True, help="Serve records from a vault instead of an upstream FHIR server.")
def try_(once: bool, vault: bool) -> None:
    """Run a demo consortium, hospital systems and gateway, and print requests to try.

    This is for demonstration only.

    \b
    Example:
      p2pledger gateway try
    """
    import trio

    from p2pledger.demo.gateway import try_out
    from p2pledger.service.logs import configure_logs

    configure_logs("error", "console")
    trio.run(lambda: try_out(click.echo, once=once, vault=vault), restrict_keyboard_interrupt_to_checkpoints=True)


def own_token(path: Path) -> str:
    """Return the bearer token for a patient's personal gateway, creating its file if needed.

    The file has the form of a header, for `curl -H @FILE`. Delete it to get a new token. Raise ConfigError if other
    users can read it.
    """
    import secrets

    from p2pledger.home.files import create_private, read_private

    if not exists(path):
        create_private(path, f"{_HEADER}{secrets.token_urlsafe(32)}\n".encode())
    return read_private(path, 1024).decode().strip().removeprefix(_HEADER)


__getattr__ = names_of(__name__)
