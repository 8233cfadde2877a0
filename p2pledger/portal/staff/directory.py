"""Sign the names of this organisation's staff, and publish them to the vaults whose patients they may look up.

A device's name comes from the identity provider, and a gateway user's from the staff list. Names of people who have
left are kept, because their accesses stay in the logs.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

import structlog
import trio

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.custodian.staff import registration as staff
from p2pledger.custodian.staff.accounts import StaffAccounts
from p2pledger.custodian.staff.console_key import console_key
from p2pledger.custodian.staff.identity_rows import Enrolled
from p2pledger.custodian.staff.names import StaffNames, name_statement
from p2pledger.custodian.staff.staff_list import StaffList
from p2pledger.portal.staff.devices import StaffDevices, all_devices
from p2pledger.portal.staff.organisation import Employer
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.primitives.ids import ChainId
from p2pledger.records.wire.connection import VaultAddress, open_vault
from p2pledger.records.wire.privacy_wire import NAME_CHARACTERS_MAX, NAMES_AT_ONCE, KeepStaffNames, StaffName
from p2pledger.records.wire.wire import Done
from p2pledger.wallet.keyring import OrganisationWallet

_NEW_READERS_EVERY_S = 2.0

log = structlog.get_logger()


def subjects_by_id(tables: Tables) -> dict[bytes, str]:
    """Return the account at the identity provider for each of the staff's ids on the chain. This call blocks."""
    enrolled = {decode(Enrolled, row, ROW_BYTES_MAX).did: name.decode() for name, row in tables.all(staff.TABLE)}
    return {one.did: one.subject for one in all_devices(tables) if one.state != "waiting"} | enrolled


class NamePublisher:
    """Sends each signed name to each vault, once per run of this process.

    Every staff server runs one, so that a name is published as soon as any of them has approved the device.
    """

    def __init__(
        self, employer: Employer, vaults: Mapping[bytes, VaultAddress], given: Sequence[StaffName] = ()
    ) -> None:
        """Publish to `vaults`. `given` are names from the operator's files, used for people who have no other name."""
        self._employer, self._vaults, self._given = employer, vaults, given
        self._sent = defaultdict[VaultAddress, set[StaffName]](set)

    async def publish_always(self, devices: StaffDevices) -> None:
        """Publish for each new device or reader, and once a minute for the staff list and for vaults that were down."""
        while True:
            changed, readers = devices.changed, await self._count_readers()
            try:
                await self.publish()
            except P2PLedgerError as error:
                log.warning("names_not_published", reason=str(error))
            with trio.move_on_after(staff.CHECK_EVERY_S):
                while not changed.is_set() and await self._count_readers() == readers:
                    with trio.move_on_after(_NEW_READERS_EVERY_S):
                        await changed.wait()

    async def _count_readers(self) -> int | None:
        """Count the gateways' readers. Each has a further id there, which a patient's log must name too."""
        try:
            return await trio.to_thread.run_sync(self._employer.tables.count, staff.TABLE)
        except P2PLedgerError:  # `publish` reports it.
            return None

    async def publish(self) -> None:
        """Store the names for the organisation's own vault service, and send them to the others."""
        wallet, chain = self._employer.wallet(), self._employer.ledger().founding.chain
        async with self._employer.tables.locks.hold("staff names"):
            names = await trio.to_thread.run_sync(self._sign_and_store, await self._employer.staff(), wallet, chain)
        async with trio.open_nursery() as nursery:
            for custodian, vault in self._vaults.items():
                if custodian != wallet.organisation:
                    nursery.start_soon(self._send, vault, names)

    def _sign_and_store(self, listed: StaffList, wallet: OrganisationWallet, chain: ChainId) -> list[StaffName]:
        tables, own = self._employer.tables, wallet.organisation
        stored = StaffNames(tables).all()
        known = {(one.organisation, one.did): one for one in self._given} | stored
        people = {one.did: one.name for one in known.values() if one.organisation == own}
        signed_in = {one.subject: one.name for one in reversed(all_devices(tables)) if one.state != "waiting"}
        # The list's name for an account with a new holder must not go onto the earlier holder's accesses.
        certain = StaffAccounts(tables, listed, self._employer.ledger().time.now_ms()).settle()
        for did, subject in subjects_by_id(tables).items():
            if name := (subject in certain and listed.ids_of(subject).name) or signed_in.get(subject):
                people[did] = name[:NAME_CHARACTERS_MAX]
        for did, name in people.items():  # All are signed anew, because the account key may have been rotated.
            known[own, did] = StaffName(own, did, name, wallet.account.sign(name_statement(chain, (own, did), name)))
        StaffNames(tables).keep(one for person, one in known.items() if stored.get(person) != one)
        return [known[own, did] for did in people]

    async def _send(self, vault: VaultAddress, names: Iterable[StaffName]) -> None:
        unsent = [one for one in names if one not in self._sent[vault]]
        try:
            key, chain = console_key(self._employer.wallet().custodian), self._employer.ledger().founding.chain
            for start in range(0, len(unsent), NAMES_AT_ONCE):
                some = tuple(unsent[start : start + NAMES_AT_ONCE])
                async with open_vault(vault, key, chain) as connection:
                    await connection.ask(KeepStaffNames(some), Done)
                self._sent[vault].update(some)
        except P2PLedgerError as error:
            log.warning("names_not_published", reason=str(error))
