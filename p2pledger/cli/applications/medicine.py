"""`p2pledger medicine`: track serialised packages from the manufacturer to the patient."""

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.drafts import make_draft
from p2pledger.cli.common.groups import CommandGroup, LazyCommands
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import DurationValue, Hex
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import Code, InvalidInput, Refused

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient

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
_SUBCOMMANDS = {
    "alerts": "applications.medicine_alerts:alerts",
    "serve": "applications.medicine_server:serve",
    "capture": "applications.medicine_documents:capture",
    "document": "applications.medicine_documents:document",
    "validate": "applications.medicine_documents:validate",
}


@click.group(
    cls=CommandGroup, epilog="\b\nExample:\n  p2pledger medicine check $CODE", commands=LazyCommands(_SUBCOMMANDS)
)
def medicine() -> None:
    """Commission, ship, check, dispense and recall medicines.

    CODE is the GS1 barcode on a package, either as a scanner types it or written as (01)…(21)…
    """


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

    from p2pledger.applications.medicines.trading import package_names
    from p2pledger.client.encryption import seal_to
    from p2pledger.home.files import read_bounded, write_new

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
        write_new(file, seal_to(connection.card(partner).box, package_names(connection).key), 0o600)
        say(f"only {partner} can open {file}. They import it with: p2pledger medicine names --take {file.name}")
    else:
        write_new(place, secrets.token_hex(32).encode() + b"\n", 0o600)
        say("next, for each member that trades: p2pledger medicine names --for ORGANISATION FILE")


# Commissioning


@medicine.command("product")
@click.argument("gtin")
@with_connection
def product(connection: Connection, gtin: str) -> None:
    """Register a product by its GTIN, as its manufacturer."""
    from p2pledger.applications.medicines.epcis.gs1 import read_code
    from p2pledger.applications.medicines.trading import package_names, submit_as_organisation
    from p2pledger.health.medicines.contracts import ProductRegister

    submit_as_organisation(
        connection, ProductRegister(package_names(connection).product(read_code(f"(01){gtin}").gtin or ""))
    )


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

    from p2pledger.applications.medicines.client import batches
    from p2pledger.applications.medicines.client import commission as put
    from p2pledger.applications.medicines.epcis.gs1 import read_code
    from p2pledger.applications.medicines.serial_lists import read_serials
    from p2pledger.applications.medicines.trading import pack_name, package_names
    from p2pledger.health.medicines.contracts import UnitsCommission
    from p2pledger.home.files import read_text
    from p2pledger.primitives.ids import Millis

    naming, printed = package_names(connection), read_code(f"(01){gtin}(17){expires}(10){lot}")
    assert printed.gtin is not None and printed.expires_ms is not None and printed.lot is not None
    case = pack_name(pack)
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
    from p2pledger.applications.medicines.client import active_members, new_trade_key, next_key
    from p2pledger.applications.medicines.trading import at_own_node, sender_of, trader_of

    trader, own = trader_of(connection), at_own_node(connection)
    now_ms = own.time_ms(trader.wallet.account)

    async def prepare(ledger: "LedgerClient") -> Any:
        period, number, _ = await next_key(ledger, trader, now_ms)
        return new_trade_key(trader, await active_members(ledger), connection.founding().chain, period, number)

    key, operation = own.ask(trader.wallet.account, prepare)
    sender_of(connection)(key, lambda ledger: ledger.submit(operation))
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
    from p2pledger.applications.medicines.client import stop_operation
    from p2pledger.applications.medicines.trading import at_own_node
    from p2pledger.primitives.ids import AccountKey

    account = connection.organisation().account
    operation = at_own_node(connection).ask(account, lambda ledger: stop_operation(ledger, AccountKey(address)))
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
    from p2pledger.applications.medicines.client import take_over_operations
    from p2pledger.applications.medicines.trading import at_own_node
    from p2pledger.primitives.ids import AccountKey

    account = connection.organisation().account
    operations = at_own_node(connection).ask(account, lambda ledger: take_over_operations(ledger, AccountKey(address)))
    make_draft(connection, account, operations, [connection.member(name) for name in members], target, valid_ms)


@medicine.command("ship")
@PACK
@click.option("--to", "to", type=Hex(32), required=True, metavar="ADDRESS", help="The receiver's 'medicine address'.")
@click.option("--return", "is_return", is_flag=True, help="Ship it as a return; it may then be recalled or expired.")
@with_connection
def ship(connection: Connection, pack: str, to: bytes, is_return: bool) -> None:
    """Ship a case or pallet, named by the code on its label."""
    from p2pledger.applications.medicines.trading import submit_as_holder
    from p2pledger.health.medicines.contracts import PackShip
    from p2pledger.primitives.ids import AccountKey

    submit_as_holder(connection, pack, lambda handle: PackShip(handle, AccountKey(to), is_return))


@medicine.command("cancel-shipment")
@PACK
@with_connection
def cancel_shipment(connection: Connection, pack: str) -> None:
    """Cancel the shipment of a pack that the recipient has not received yet."""
    from p2pledger.applications.medicines.trading import submit_as_holder
    from p2pledger.health.medicines.contracts import PackShipVoid

    submit_as_holder(connection, pack, PackShipVoid)


@medicine.command("receive")
@PACK
@click.option("--units", type=click.IntRange(min=1), required=True, help="How many packages you have counted.")
@click.option("--tell", multiple=True, metavar="ORGANISATION", help="The manufacturer or an agency; repeatable.")
@with_connection
def receive(connection: Connection, pack: str, units: int, tell: tuple[str, ...]) -> None:
    """Accept a pack that was shipped to you. The members that you --tell learn who you are, so a recall can
    reach you.
    """
    from p2pledger.applications.medicines.client import contact
    from p2pledger.applications.medicines.trading import submit_as_holder
    from p2pledger.health.medicines.contracts import PackReceive

    own = connection.organisation().organisation
    contacts = tuple(contact(own, connection.card(name).box) for name in tell)
    submit_as_holder(connection, pack, lambda handle: PackReceive(handle, units, contacts), is_receiver=True)


@medicine.command("move")
@CODES
@click.option("--from", "source", required=True, metavar="SSCC", help="The pack that they are in.")
@click.option("--into", "target", required=True, metavar="SSCC", help="One of your packs, or a new one.")
@with_connection
def move(connection: Connection, codes: tuple[str, ...], source: str, target: str) -> None:
    """Move packages from one pack to another."""
    from p2pledger.applications.medicines.trading import pack_name, package_names, submit_as_holder, unit_handles
    from p2pledger.health.medicines.contracts import UnitsMove

    naming = package_names(connection)
    units = unit_handles(naming, codes)
    submit_as_holder(connection, source, lambda handle: UnitsMove(handle, naming.pack(pack_name(target)), units))


@medicine.command("put")
@PACK
@click.option("--into", "into", metavar="SSCC", help="One of your packs, or a new one. [default: take the case out]")
@with_connection
def put(connection: Connection, pack: str, into: str | None) -> None:
    """Put a case onto a new or existing pallet, or take it off its pallet."""
    from p2pledger.applications.medicines.capture import EventPlan, PackOrder
    from p2pledger.applications.medicines.order_execution import OrderRefused
    from p2pledger.applications.medicines.trading import executor_of, pack_name
    from p2pledger.health.medicines.contracts import PackPut

    executor, name = executor_of(connection), pack_name(pack)
    outer = None if into is None else executor.names.pack(pack_name(into))
    if not executor.carry_out(EventPlan((PackOrder(name, PackPut(executor.names.pack(name), outer)),))):
        raise OrderRefused(Code.E_STATE, f"nothing was moved: {name} is already where you asked to put it")


# Packages in hand


@medicine.command("check")
@CODES
@with_connection
def check(connection: Connection, codes: tuple[str, ...]) -> None:
    """Check that packages are genuine and can be dispensed. The command fails if any of them cannot."""
    from p2pledger.applications.medicines.trading import check_packages, package_names
    from p2pledger.client.time_display import moment

    naming, found = package_names(connection), check_packages(connection, codes)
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


@medicine.command("dispense")
@CODES
@with_connection
def dispense(connection: Connection, codes: tuple[str, ...]) -> None:
    """Dispense packages to a patient. If anything is wrong with one of them, none is dispensed."""
    from p2pledger.applications.medicines.capture import EventPlan
    from p2pledger.applications.medicines.trading import check_packages, executor_of, package_names, unit_handles
    from p2pledger.health.medicines.contracts import UnitsDispense

    units = unit_handles(package_names(connection), codes)
    if len(units) < len(codes):
        raise InvalidInput(
            "two of these codes have the same serial number: a package was scanned twice, or one is a copy"
        )
    for printed, checked in check_packages(connection, codes):  # The contract cannot see the printed lot and date.
        if checked.verdict is not Code.OK:
            say(f"{printed.serial}: {checked.detail}")
            raise Refused(checked.verdict)
    executor_of(connection).carry_out(EventPlan((UnitsDispense(units, None),)))


@medicine.command("end")
@CODES
@click.option("--as", "how", type=click.Choice(["destroyed", "inactive"]), required=True, help="What became of them.")
@with_connection
def end(connection: Connection, codes: tuple[str, ...], how: Any) -> None:
    """Record that packages were destroyed, or decommission their serial numbers. This cannot be undone.

    The code of a case or pallet stands for all packages inside it.
    """
    from p2pledger.applications.medicines.trading import set_fate
    from p2pledger.health.medicines.stock import UnitStatus

    set_fate(connection, codes, UnitStatus.DESTROYED if how == "destroyed" else UnitStatus.INACTIVE)


@medicine.command("hold")
@CODES
@click.option("--clear", is_flag=True, help="Clear the hold.")
@with_connection
def hold(connection: Connection, codes: tuple[str, ...], clear: bool) -> None:
    """Put packages on hold, or clear the hold, as their holder, their manufacturer or an agency.

    The code of a case or pallet stands for all packages inside it.
    """
    from p2pledger.applications.medicines.trading import set_fate
    from p2pledger.health.medicines.stock import UnitStatus

    set_fate(connection, codes, UnitStatus.THERE if clear else UnitStatus.HELD_BACK)


@medicine.command("suspect")
@click.argument("code")
@with_connection
def suspect(connection: Connection, code: str) -> None:
    """Alert all members to a suspect package.

    A package is suspect if the ledger shows it as unknown, already dispensed, destroyed or decommissioned, or held by
    somebody else.
    """
    from p2pledger.applications.medicines.client import is_with_us
    from p2pledger.applications.medicines.trading import (
        at_own_node,
        package_names,
        submit_as_organisation,
        trader_of,
        unit_handles,
    )
    from p2pledger.health.medicines.contracts import UnitSuspect

    (unit,) = unit_handles(package_names(connection), (code,))
    trader, own = trader_of(connection), at_own_node(connection)
    now_ms = own.time_ms(trader.wallet.account)
    if own.ask(trader.wallet.account, lambda ledger: is_with_us(ledger, unit, trader, now_ms)):
        raise InvalidInput(
            "on the ledger this package is yours, or in transit to you; if in doubt, use 'medicine hold'"
        )
    submit_as_organisation(connection, UnitSuspect(unit))


# Recalls


@medicine.command("recall")
@click.option("--gtin", required=True, help="The product's GTIN.")
@click.option("--lot", required=True, help="The lot number, as printed on the packages.")
@click.option("--end", "ends", is_flag=True, help="End the recall.")
@with_connection
def recall(connection: Connection, gtin: str, lot: str, ends: bool) -> None:
    """Recall a lot, as its manufacturer or an agency. It can then only be returned or destroyed."""
    from p2pledger.applications.medicines.trading import lot_handle, submit_as_organisation
    from p2pledger.health.medicines.contracts import LotRecall

    submit_as_organisation(connection, LotRecall(lot_handle(connection, gtin, lot), not ends))
    if not ends:
        say(f"to see who holds the lot: p2pledger medicine holders --gtin {gtin} --lot {lot}")


@medicine.command("holders")
@click.option("--gtin", required=True, help="The product's GTIN.")
@click.option("--lot", required=True, help="The lot number, as printed on the packages.")
@with_connection
def holders(connection: Connection, gtin: str, lot: str) -> None:
    """Show who holds packages of a lot. Holders appear by name if they named you with 'receive --tell'."""
    from p2pledger.applications.medicines.client import holders as ask
    from p2pledger.applications.medicines.client import opened_contact
    from p2pledger.applications.medicines.trading import lot_handle

    wallet, handle = connection.organisation(), lot_handle(connection, gtin, lot)
    members = {member.organisation: member.name for member in connection.members()}
    rows = []
    for one in connection.ask(wallet.account, lambda ledger: ask(ledger, handle)):
        known = opened_contact(one.contacts, wallet.custodian.box)
        name = None if known is None else members.get(known, known.hex())
        rows.append({"holder": name or one.owner.hex(), "units": one.units, "on its way": one.to is not None})
    connection.session.show_all(rows, ["holder", "units", "on its way"])
