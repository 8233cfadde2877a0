"""Act on packages and packs for a member, without showing other members' nodes which trade keys are its own."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

from p2pledger.applications.medicines.capture import ContentsOrder, EventPlan, fate_operations
from p2pledger.applications.medicines.client import PackageCheck, PackageNames, Trader, outermost_pack
from p2pledger.applications.medicines.client import check as check_package
from p2pledger.applications.medicines.epcis.gs1 import Gs1Code, read_code
from p2pledger.applications.medicines.history import known_as
from p2pledger.applications.medicines.order_execution import OrderExecutor, OrderRefused
from p2pledger.client.ledger import LedgerClient
from p2pledger.health.medicines.stock import UnitStatus
from p2pledger.home.home import load_seed
from p2pledger.home.paths import exists
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, ConfigError, InvalidInput, Refused
from p2pledger.sdk.connector import Connector


def package_names(connection: Connector) -> PackageNames:
    """Load the home's naming key. Raise ConfigError if it is missing."""
    place = connection.home().layout.medicine_names
    if not exists(place):
        raise ConfigError(
            f"the naming key {place} is missing: ask a trading member to run 'medicine names --for' for you"
        )
    return PackageNames(load_seed(place))


def check_packages(connection: Connector, codes: tuple[str, ...]) -> list[tuple[Gs1Code, PackageCheck]]:
    """Return each scanned code with what the ledger says about its package."""
    trader, naming, own = trader_of(connection), package_names(connection), at_own_node(connection)
    printed, now_ms = [read_code(code) for code in codes], own.time_ms(trader.wallet.account)

    async def work(ledger: LedgerClient) -> list[tuple[Gs1Code, PackageCheck]]:
        return [(one, await check_package(ledger, naming, one, trader, now_ms)) for one in printed]

    return own.ask(trader.wallet.account, work)


def pack_name(text: str) -> str:
    """Return the name of a package or pack from its scanned code, or from the 18 digits of an SSCC."""
    found = known_as(read_code(f"(00){text}" if text.isdigit() and len(text) == 18 else text))
    if found is None:
        raise InvalidInput(f"{text!r} has neither an SSCC (00) nor a serial number (21): scan the label again")
    return found


def unit_handles(naming: PackageNames, codes: tuple[str, ...]) -> tuple[bytes, ...]:
    """Return the distinct handles of scanned packages. Raise InvalidInput for a code without a serial number."""
    found = [read_code(code) for code in codes]
    if any(one.gtin is None or one.serial is None for one in found):
        raise InvalidInput("a code has no serial number (21): scan the square code on the package itself")
    return tuple(sorted({naming.unit(one.gtin or "", one.serial or "") for one in found}))


def lot_handle(connection: Connector, gtin: str, lot: str) -> bytes:
    """Return the handle under which the ledger knows a lot."""
    printed = read_code(f"(01){gtin}(10){lot}")
    return package_names(connection).lot(printed.gtin or "", printed.lot or "")


def trader_of(connection: Connector) -> Trader:
    """Return the home's organisation with its trade keys."""
    return Trader(connection.organisation())


def at_own_node(connection: Connector) -> Connector:
    """Return a connection to the home's own node only, for queries in the organisation's name.

    Other members' nodes (--node) get only the transactions of trade keys. A query about a key or a pack would tell them
    whose it is.
    """
    return replace(connection, genesis_file=None, node_texts=())


def sender_of(connection: Connector) -> Callable[..., Any]:
    """Return `connection.ask`, which warns once if it sends an address's transaction through our own node."""
    has_warned = False

    def send(key: SigningKey, work: Callable[[LedgerClient], Any]) -> Any:
        nonlocal has_warned
        if not (has_warned or connection.node_texts) and key.public != connection.organisation().account.public:
            has_warned = True
            connection.session.say(
                "warning: your own node submits this, which shows whose address it is; name others with --node"
            )
        return connection.ask(key, work)

    return send


def submit_as_organisation(connection: Connector, operation: Record) -> None:
    """Submit an operation in the organisation's own name."""
    connection.ask(connection.organisation().account, lambda ledger: ledger.submit(operation))


def submit_as_holder(
    connection: Connector,
    pack: str,
    operation: Callable[[bytes], Record],
    is_receiver: bool = False,
) -> None:
    """Submit an operation on a pack, signed by our key that holds the pack or that it was shipped to."""
    handle, trader = package_names(connection).pack(pack_name(pack)), trader_of(connection)
    own = at_own_node(connection)
    now_ms = own.time_ms(trader.wallet.account)

    async def signer(ledger: LedgerClient) -> SigningKey | None:
        found = await outermost_pack(ledger, handle)
        return await trader.signer_for(ledger, found.to if is_receiver else found.owner, now_ms)

    key = own.ask(trader.wallet.account, signer)
    if key is None:
        raise Refused(Code.E_ACTOR if is_receiver else Code.E_NOT_OWNER)
    sender_of(connection)(key, lambda ledger: ledger.submit(operation(handle)))


def executor_of(connection: Connector) -> OrderExecutor:
    """Return what carries out orders with the organisation's keys."""
    trader, own = trader_of(connection), at_own_node(connection)
    return OrderExecutor(
        package_names(connection), trader, own.ask, sender_of(connection), partial(own.time_ms, trader.wallet.account)
    )


def set_fate(connection: Connector, codes: tuple[str, ...], fate: UnitStatus) -> None:
    """Give a fate to the packages with these codes, and to all packages inside the packs with these codes."""
    executor, named = executor_of(connection), {pack_name(code): code for code in codes}
    packs = {name for name in named if name.isdigit()} | executor.packs_among(named)
    units = unit_handles(executor.names, tuple(code for name, code in named.items() if name not in packs))
    orders = (*fate_operations(units, fate), *(ContentsOrder(pack, fate) for pack in sorted(packs)))
    if not executor.carry_out(EventPlan(orders)):
        raise OrderRefused(Code.E_UNIT_GONE, "no packages are left inside the given cases or pallets")
