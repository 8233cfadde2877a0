"""`p2pledger medicine`: track serialised packages from the manufacturer to the patient."""

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.applications.medicine_alerts import alerts
from p2pledger.cli.applications.medicine_server import serve
from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import DurationValue, Hex
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import Code, ConfigError, InvalidInput, Refused

if TYPE_CHECKING:
    from collections.abc import Callable

    from p2pledger.client.ledger import LedgerClient
    from p2pledger.health.medicines.stock import UnitStatus
    from p2pledger.medicines.client import PackageCheck, PackageNames, Trader
    from p2pledger.medicines.epcis.gs1 import Gs1Code
    from p2pledger.medicines.order_execution import OrderExecutor
    from p2pledger.primitives.codec import Record
    from p2pledger.primitives.crypto import SigningKey

CODES = click.argument("codes", nargs=-1, required=True, metavar="CODE...")
PACK = click.argument("pack", metavar="SSCC")
SIGNERS = click.option(
    "--with", "members", metavar="NAME", multiple=True, help="A member that will sign the draft. Can be repeated."
)
VALID_FOR = click.option(
    "--valid-for",
    "valid_ms",
    type=DurationValue(),
    default="12h",
    show_default=True,
    help="How long the draft stays valid; less than 24h.",
)
DRAFT_FILE = click.option("--to", "target", type=FILE, help="Write the draft to this file. [default: stdout]")


@click.group(cls=CommandGroup, epilog="\b\nExample:\n  p2pledger medicine check $CODE")
def medicine() -> None:
    """Commission, ship, check, dispense and recall medicines.

    CODE is the GS1 barcode on a package, either as a scanner types it or written as (01)…(21)…
    """


medicine.add_command(alerts)
medicine.add_command(serve)


# Names


@medicine.command("names")
@click.option("--for", "partner", metavar="ORGANISATION", help="Write the key to FILE, encrypted for this member.")
@click.option("--take", is_flag=True, help="Import the key from a FILE that a member has encrypted for you.")
@click.argument("file", type=FILE, required=False)
@with_connection
def names(connection: Connection, partner: str | None, take: bool, file: Path | None) -> None:
    """Create or share the naming key, which hides product codes on the ledger. All trading members need the
    same key.
    """
    import secrets

    from p2pledger.client.encryption import seal_to
    from p2pledger.node.home.home import read_bounded, write_new

    place = connection.home().layout.medicine_names
    if (partner is not None or take) and file is None:
        raise InvalidInput("--for and --take need a FILE")
    if take:
        assert file is not None
        key = connection.organisation().custodian.box.open(read_bounded(file, 256))
        write_new(place, key.hex().encode() + b"\n", 0o600)
        say("the naming key is installed")
    elif partner is not None:
        assert file is not None
        write_new(file, seal_to(connection.card(partner).box, _names(connection).key), 0o600)
        say(f"only {partner} can open {file}. They import it with: p2pledger medicine names --take {file.name}")
    else:
        write_new(place, secrets.token_hex(32).encode() + b"\n", 0o600)
        say("next, for each member that trades: p2pledger medicine names --for ORGANISATION FILE")


def _names(connection: Connection) -> "PackageNames":
    from p2pledger.medicines.client import PackageNames
    from p2pledger.node.home.home import load_seed

    place = connection.home().layout.medicine_names
    if not place.exists():
        raise ConfigError(
            f"the naming key {place} is missing: ask a trading member to run 'medicine names --for' for you"
        )
    return PackageNames(load_seed(place))


# Commissioning


@medicine.command("product")
@click.argument("gtin")
@with_connection
def product(connection: Connection, gtin: str) -> None:
    """Register a product by its GTIN, as its manufacturer."""
    from p2pledger.health.medicines.contracts import ProductRegister

    _as_organisation(connection, ProductRegister(_names(connection).product(_printed(f"(01){gtin}").gtin or "")))


@medicine.command("commission")
@click.argument("serials", type=FILE)
@click.option("--gtin", required=True, help="The product's GTIN.")
@click.option("--lot", required=True, help="The lot number, as printed on the packages.")
@click.option("--expires", required=True, metavar="YYMMDD", help="The expiry date, as in the packages' barcodes.")
@click.option("--pack", "pack", required=True, metavar="SSCC", help="The case or pallet that they are in.")
@with_connection
def commission(connection: Connection, serials: Path, gtin: str, lot: str, expires: str, pack: str) -> None:
    """Add new packages to the ledger. This cannot be undone.

    SERIALS is a text file with one serial number on each line, or a CSV file with a column headed 'serial'.
    """
    from dataclasses import replace

    from p2pledger.health.medicines.contracts import UnitsCommission
    from p2pledger.medicines.client import batches
    from p2pledger.medicines.client import commission as put
    from p2pledger.medicines.serial_lists import read_serials
    from p2pledger.node.home.home import read_text
    from p2pledger.primitives.ids import Millis

    naming, printed = _names(connection), _printed(f"(01){gtin}(17){expires}(10){lot}")
    assert printed.gtin is not None and printed.expires_ms is not None and printed.lot is not None
    case = _pack_name(pack)
    lines = read_serials(read_text(serials, 256 * 1024 * 1024), serials.name, replace(printed, sscc=case))
    made = [
        UnitsCommission(
            naming.product(printed.gtin),
            naming.lot(printed.gtin, printed.lot),
            Millis(printed.expires_ms),
            naming.pack(case),
            units,
        )
        for units in batches(naming.unit(printed.gtin, line) for line in lines)
    ]
    connection.ask(connection.organisation().account, lambda ledger: put(ledger, made))
    say(f"{counted(len(lines), 'package is', 'packages are')} on the chain")


# Moving


@medicine.command("address")
@with_connection
def address(connection: Connection) -> None:
    """Create an anonymous address to which a partner can ship packs.

    Send it through other members' nodes with --node, because your own node would reveal whose address it is.
    """
    from p2pledger.medicines.client import active_members, new_trade_key, next_key

    trader, own = _trader(connection), _own_node(connection)
    now_ms = own.time_ms(trader.wallet.account)

    async def prepare(ledger: "LedgerClient") -> Any:
        period, number, _ = await next_key(ledger, trader, now_ms)
        return new_trade_key(trader, await active_members(ledger), connection.founding().chain, period, number)

    key, operation = own.ask(trader.wallet.account, prepare)
    _sender(connection)(key, lambda ledger: ledger.submit(operation))
    connection.session.show({"address": key.public})


@medicine.command("stop")
@click.argument("address", type=Hex(32))
@SIGNERS
@VALID_FOR
@DRAFT_FILE
@with_connection
def stop(connection: Connection, address: bytes, members: tuple[str, ...], valid_ms: int, target: Path | None) -> None:
    """Draft the stop of an address that was stolen or misused. This cannot be undone.

    Its goods cannot move until a member gets them with 'medicine take-over'. A majority of the members, including you,
    must sign the draft with 'tx sign'.
    """
    from p2pledger.cli.governance.tx import make_draft
    from p2pledger.medicines.client import stop_operation
    from p2pledger.primitives.ids import AccountKey

    account = connection.organisation().account
    operation = _own_node(connection).ask(account, lambda ledger: stop_operation(ledger, AccountKey(address)))
    make_draft(connection, account, operation, [connection.member(name) for name in members], target, valid_ms)


@medicine.command("take-over")
@click.argument("address", type=Hex(32))
@SIGNERS
@VALID_FOR
@DRAFT_FILE
@with_connection
def take_over(
    connection: Connection, address: bytes, members: tuple[str, ...], valid_ms: int, target: Path | None
) -> None:
    """Draft the takeover of the goods under an address that was lost, stolen or stopped.

    The address is stopped for good, and you hold its goods under your own name. A majority of the members, including
    you, must sign the draft with 'tx sign'. This needs protocol version 4.
    """
    from p2pledger.cli.governance.tx import make_draft
    from p2pledger.medicines.client import take_over_operations
    from p2pledger.primitives.ids import AccountKey

    account = connection.organisation().account
    operations = _own_node(connection).ask(account, lambda ledger: take_over_operations(ledger, AccountKey(address)))
    make_draft(connection, account, operations, [connection.member(name) for name in members], target, valid_ms)


@medicine.command("ship")
@PACK
@click.option("--to", "to", type=Hex(32), required=True, metavar="ADDRESS", help="The receiver's 'medicine address'.")
@click.option("--return", "is_return", is_flag=True, help="Ship it as a return; it may then be recalled or expired.")
@with_connection
def ship(connection: Connection, pack: str, to: bytes, is_return: bool) -> None:
    """Ship a case or pallet, named by the code on its label."""
    from p2pledger.health.medicines.contracts import PackShip
    from p2pledger.primitives.ids import AccountKey

    _as_holder(connection, pack, lambda handle: PackShip(handle, AccountKey(to), is_return))


@medicine.command("cancel-shipment")
@PACK
@with_connection
def cancel_shipment(connection: Connection, pack: str) -> None:
    """Cancel the shipment of a pack that the recipient has not received yet."""
    from p2pledger.health.medicines.contracts import PackShipVoid

    _as_holder(connection, pack, PackShipVoid)


@medicine.command("receive")
@PACK
@click.option("--units", type=click.IntRange(min=1), required=True, help="How many packages you have counted.")
@click.option("--tell", multiple=True, metavar="ORGANISATION", help="The manufacturer or an agency; repeatable.")
@with_connection
def receive(connection: Connection, pack: str, units: int, tell: tuple[str, ...]) -> None:
    """Accept a pack that was shipped to you. The members that you --tell learn who you are, so a recall can
    reach you.
    """
    from p2pledger.health.medicines.contracts import PackReceive
    from p2pledger.medicines.client import contact

    own = connection.organisation().organisation
    contacts = tuple(contact(own, connection.card(name).box) for name in tell)
    _as_holder(connection, pack, lambda handle: PackReceive(handle, units, contacts), is_receiver=True)


@medicine.command("move")
@CODES
@click.option("--from", "source", required=True, metavar="SSCC", help="The pack that they are in.")
@click.option("--into", "target", required=True, metavar="SSCC", help="One of your packs, or a new one.")
@with_connection
def move(connection: Connection, codes: tuple[str, ...], source: str, target: str) -> None:
    """Move packages from one pack to another."""
    from p2pledger.health.medicines.contracts import UnitsMove

    naming = _names(connection)
    units = _units(naming, codes)
    _as_holder(connection, source, lambda handle: UnitsMove(handle, naming.pack(_pack_name(target)), units))


@medicine.command("put")
@PACK
@click.option("--into", "into", metavar="SSCC", help="One of your packs, or a new one. [default: take the case out]")
@with_connection
def put(connection: Connection, pack: str, into: str | None) -> None:
    """Put a case onto a new or existing pallet, or take it off its pallet."""
    from p2pledger.health.medicines.contracts import PackPut
    from p2pledger.medicines.capture import EventPlan, PackOrder
    from p2pledger.medicines.order_execution import OrderRefused

    executor, name = _executor(connection), _pack_name(pack)
    outer = None if into is None else executor.names.pack(_pack_name(into))
    if not executor.carry_out(EventPlan((PackOrder(name, PackPut(executor.names.pack(name), outer)),))):
        raise OrderRefused(Code.E_STATE, f"nothing was moved: {name} is already where you asked to put it")


# Packages in hand


@medicine.command("check")
@CODES
@with_connection
def check(connection: Connection, codes: tuple[str, ...]) -> None:
    """Check that packages are genuine and can be dispensed. The command fails if any of them cannot."""
    from p2pledger.client.time_display import moment

    naming, found = _names(connection), _checked(connection, codes)
    rows = [
        {
            "serial": one.serial,
            "handle": naming.unit(one.gtin or "", one.serial or ""),
            "result": checked.verdict.name,
            "because": checked.detail,
            "use by": None if checked.lot is None else moment(checked.lot.expires_ms),
        }
        for one, checked in found
    ]
    connection.session.show_all(rows, ["serial", "result", "because", "use by"])
    bad = next((one.verdict for _, one in found if one.verdict is not Code.OK), None)
    if bad is not None:
        raise Refused(bad)


def _checked(connection: Connection, codes: tuple[str, ...]) -> "list[tuple[Gs1Code, PackageCheck]]":
    from p2pledger.medicines.client import check as check_package

    trader, naming, own = _trader(connection), _names(connection), _own_node(connection)
    printed, now_ms = [_printed(code) for code in codes], own.time_ms(trader.wallet.account)

    async def work(ledger: "LedgerClient") -> "list[tuple[Gs1Code, PackageCheck]]":
        return [(one, await check_package(ledger, naming, one, trader, now_ms)) for one in printed]

    return own.ask(trader.wallet.account, work)


@medicine.command("dispense")
@CODES
@with_connection
def dispense(connection: Connection, codes: tuple[str, ...]) -> None:
    """Dispense packages to a patient. If anything is wrong with one of them, none is dispensed."""
    from p2pledger.health.medicines.contracts import UnitsDispense
    from p2pledger.medicines.capture import EventPlan

    units = _units(_names(connection), codes)
    if len(units) < len(codes):
        raise InvalidInput(
            "two of these codes have the same serial number: a package was scanned twice, or one is a copy"
        )
    for printed, checked in _checked(connection, codes):  # The contract cannot see the printed lot and date.
        if checked.verdict is not Code.OK:
            say(f"{printed.serial}: {checked.detail}")
            raise Refused(checked.verdict)
    _executor(connection).carry_out(EventPlan((UnitsDispense(units, None),)))


@medicine.command("end")
@CODES
@click.option("--as", "how", type=click.Choice(["destroyed", "inactive"]), required=True, help="What became of them.")
@with_connection
def end(connection: Connection, codes: tuple[str, ...], how: Any) -> None:
    """Record that packages were destroyed, or decommission their serial numbers. This cannot be undone.

    The code of a case or pallet stands for all packages inside it.
    """
    from p2pledger.health.medicines.stock import UnitStatus

    _set_fate(connection, codes, UnitStatus.DESTROYED if how == "destroyed" else UnitStatus.INACTIVE)


@medicine.command("hold")
@CODES
@click.option("--clear", is_flag=True, help="Clear the hold.")
@with_connection
def hold(connection: Connection, codes: tuple[str, ...], clear: bool) -> None:
    """Put packages on hold, or clear the hold, as their holder, their manufacturer or an agency.

    The code of a case or pallet stands for all packages inside it.
    """
    from p2pledger.health.medicines.stock import UnitStatus

    _set_fate(connection, codes, UnitStatus.THERE if clear else UnitStatus.HELD_BACK)


@medicine.command("suspect")
@click.argument("code")
@with_connection
def suspect(connection: Connection, code: str) -> None:
    """Alert all members to a suspect package.

    A package is suspect if the ledger shows it as unknown, already dispensed, destroyed or decommissioned, or held by
    somebody else.
    """
    from p2pledger.health.medicines.contracts import UnitSuspect
    from p2pledger.medicines.client import is_with_us

    (unit,) = _units(_names(connection), (code,))
    trader, own = _trader(connection), _own_node(connection)
    now_ms = own.time_ms(trader.wallet.account)
    if own.ask(trader.wallet.account, lambda ledger: is_with_us(ledger, unit, trader, now_ms)):
        raise InvalidInput(
            "on the ledger this package is yours, or in transit to you; if in doubt, use 'medicine hold'"
        )
    _as_organisation(connection, UnitSuspect(unit))


# Recalls


@medicine.command("recall")
@click.option("--gtin", required=True, help="The product's GTIN.")
@click.option("--lot", required=True, help="The lot number, as printed on the packages.")
@click.option("--end", "ends", is_flag=True, help="End the recall.")
@with_connection
def recall(connection: Connection, gtin: str, lot: str, ends: bool) -> None:
    """Recall a lot, as its manufacturer or an agency. It can then only be returned or destroyed."""
    from p2pledger.health.medicines.contracts import LotRecall

    _as_organisation(connection, LotRecall(_lot(connection, gtin, lot), not ends))
    if not ends:
        say(f"to see who holds the lot: p2pledger medicine holders --gtin {gtin} --lot {lot}")


@medicine.command("holders")
@click.option("--gtin", required=True, help="The product's GTIN.")
@click.option("--lot", required=True, help="The lot number, as printed on the packages.")
@with_connection
def holders(connection: Connection, gtin: str, lot: str) -> None:
    """Show who holds packages of a lot. Holders appear by name if they named you with 'receive --tell'."""
    from p2pledger.medicines.client import holders as ask
    from p2pledger.medicines.client import opened_contact

    wallet, handle = connection.organisation(), _lot(connection, gtin, lot)
    members = {member.organisation: member.name for member in connection.members()}
    rows = []
    for one in connection.ask(wallet.account, lambda ledger: ask(ledger, handle)):
        known = opened_contact(one.contacts, wallet.custodian.box)
        name = None if known is None else members.get(known, known.hex())
        rows.append({"holder": name or one.owner.hex(), "units": one.units, "on its way": one.to is not None})
    connection.session.show_all(rows, ["holder", "units", "on its way"])


# Helpers for codes, keys and transactions


def _printed(text: str) -> "Gs1Code":
    from p2pledger.medicines.epcis.gs1 import read_code

    return read_code(text)


def _pack_name(text: str) -> str:
    """Return the name of a package or pack from its scanned code, or from the 18 digits of an SSCC."""
    from p2pledger.medicines.history import known_as

    found = known_as(_printed(f"(00){text}" if text.isdigit() and len(text) == 18 else text))
    if found is None:
        raise InvalidInput(f"{text!r} has neither an SSCC (00) nor a serial number (21): scan the label again")
    return found


def _units(naming: "PackageNames", codes: tuple[str, ...]) -> tuple[bytes, ...]:
    found = [_printed(code) for code in codes]
    if any(one.gtin is None or one.serial is None for one in found):
        raise InvalidInput("a code has no serial number (21): scan the square code on the package itself")
    return tuple(sorted({naming.unit(one.gtin or "", one.serial or "") for one in found}))


def _lot(connection: Connection, gtin: str, lot: str) -> bytes:
    printed = _printed(f"(01){gtin}(10){lot}")
    return _names(connection).lot(printed.gtin or "", printed.lot or "")


def _trader(connection: Connection) -> "Trader":
    from p2pledger.medicines.client import Trader

    return Trader(connection.organisation())


def _own_node(connection: Connection) -> Connection:
    """Return a connection to the home's own node only, for queries in the organisation's name.

    Other members' nodes (--node) get only the transactions of trade keys. A query about a key or a pack would tell them
    whose it is.
    """
    from dataclasses import replace

    return replace(connection, genesis_file=None, node_texts=())


def _sender(connection: Connection) -> "Callable[..., Any]":
    """Return `connection.ask`, which warns once if it sends an address's transaction through our own node."""
    has_warned = False

    def send(key: "SigningKey", work: "Callable[[LedgerClient], Any]") -> Any:
        nonlocal has_warned
        if not (has_warned or connection.node_texts) and key.public != connection.organisation().account.public:
            has_warned = True
            say("warning: your own node submits this, which shows whose address it is; name others with --node")
        return connection.ask(key, work)

    return send


def _as_organisation(connection: Connection, operation: "Record") -> None:
    connection.ask(connection.organisation().account, lambda ledger: ledger.submit(operation))


def _as_holder(
    connection: Connection,
    pack: str,
    operation: "Callable[[bytes], Record]",
    is_receiver: bool = False,
) -> None:
    """Submit an operation on a pack, signed by our key that holds the pack or that it was shipped to."""
    from p2pledger.medicines.client import outermost_pack

    handle, trader = _names(connection).pack(_pack_name(pack)), _trader(connection)
    own = _own_node(connection)
    now_ms = own.time_ms(trader.wallet.account)

    async def signer(ledger: "LedgerClient") -> "SigningKey | None":
        found = await outermost_pack(ledger, handle)
        return await trader.signer_for(ledger, found.to if is_receiver else found.owner, now_ms)

    key = own.ask(trader.wallet.account, signer)
    if key is None:
        raise Refused(Code.E_ACTOR if is_receiver else Code.E_NOT_OWNER)
    _sender(connection)(key, lambda ledger: ledger.submit(operation(handle)))


def _executor(connection: Connection) -> "OrderExecutor":
    from p2pledger.medicines.order_execution import OrderExecutor

    trader, own = _trader(connection), _own_node(connection)
    return OrderExecutor(
        _names(connection), trader, own.ask, _sender(connection), partial(own.time_ms, trader.wallet.account)
    )


def _set_fate(connection: Connection, codes: tuple[str, ...], fate: "UnitStatus") -> None:
    """Give a fate to the packages with these codes, and to all packages inside the packs with these codes."""
    from p2pledger.medicines.capture import ContentsOrder, EventPlan, fate_operations
    from p2pledger.medicines.order_execution import OrderRefused

    executor, named = _executor(connection), {_pack_name(code): code for code in codes}
    packs = {name for name in named if name.isdigit()} | executor.packs_among(named)
    units = _units(executor.names, tuple(code for name, code in named.items() if name not in packs))
    orders = (*fate_operations(units, fate), *(ContentsOrder(pack, fate) for pack in sorted(packs)))
    if not executor.carry_out(EventPlan(orders)):
        raise OrderRefused(Code.E_UNIT_GONE, "no packages are left inside the given cases or pallets")


from p2pledger.cli.applications import medicine_documents as _documents  # noqa: E402, F401  (more commands)
