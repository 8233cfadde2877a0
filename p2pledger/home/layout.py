"""The paths of the files in a member's home. `home.py` describes and loads their contents."""

from dataclasses import dataclass
from pathlib import Path

from p2pledger.home.paths import exists

FOUNDING = "founding-account"
"""The name of the original account key, which is on the member card. The node still needs this key after 'keys rotate'
has replaced the key named "account".
"""

NODE_KEY_NAMES = ("consensus", "node")
ORGANISATION_KEY_NAMES = ("account", "box")
KEY_NAMES = (*NODE_KEY_NAMES, *ORGANISATION_KEY_NAMES)
STATE_COPIES = "state-copies"
"""The folder of the services' copies of the state, in a home or in a gateway's folder."""
OPEN_PORT = "open-port"
"""A file in `Layout.vitals`. It exists if the collector last started with a port that is open to anybody."""


@dataclass(frozen=True, slots=True)
class Layout:
    """The paths of the files and folders in one home directory."""

    root: Path
    organisation_keys: Path | None = None
    """The folder of the account and box keys. None means the same folder as the node's keys."""

    def key(self, name: str) -> Path:
        """Return the path of the key file with this name, one of KEY_NAMES."""
        return (self.office if name in ORGANISATION_KEY_NAMES else self.keys) / f"{name}.key"

    @property
    def keys(self) -> Path:
        return self.root / "keys"

    @property
    def pin(self) -> Path:
        """The file with the PIN of the hardware security module (HSM), if an HSM holds the consensus key."""
        return self.keys / "pin"

    @property
    def office(self) -> Path:
        """The folder of the organisation's keys."""
        return self.organisation_keys or self.keys

    @property
    def account_now(self) -> Path:
        """The file of the current account key, if the key on the member card has been rotated."""
        return self.office / "account.now"

    @property
    def account_present(self) -> Path:
        """The key that currently signs for the organisation: `account_now` if it exists, else the original."""
        return self.account_now if exists(self.account_now) else self.key("account")

    @property
    def account_next(self) -> Path:
        """The file of the new account key, while a key rotation is in progress."""
        return self.office / "account.next"

    @property
    def certificate(self) -> Path:
        return self.root / "node.crt.der"

    @property
    def card(self) -> Path:
        return self.root / "card.json"

    @property
    def genesis(self) -> Path:
        return self.root / "genesis"

    @property
    def joins(self) -> Path:
        """A marker file, containing the chain id, for a node whose member card is in `card` and not in the genesis."""
        return self.root / "joins"

    @property
    def ended(self) -> Path:
        """A marker file which shows that this node has left the validator set and that its consensus key is erased."""
        return self.root / "ended"

    @property
    def config(self) -> Path:
        return self.root / "config.toml"

    @property
    def sign_floor(self) -> Path:
        return self.root / "sign_floor"

    @property
    def shares(self) -> Path:
        """Seeds and shares of threshold keys. Never back them up (docs/operate/back-up.md)."""
        return self.root / "shares"

    @property
    def labels(self) -> Path:
        """The organisation's tables of sensitive codes (`custodian/ingest/labelling.py`)."""
        return self.root / "labels"

    @property
    def vitals(self) -> Path:
        """The hospital's collected vital signs, in one-minute batches, until they are filed as records (`vitals/`)."""
        return self.root / "vitals"

    @property
    def medicine_names(self) -> Path:
        """The shared secret from which members derive the on-chain handles of medicine packs
        (`medicines/client.py`).
        """
        return self.root / "medicines.key"

    @property
    def office_tables(self) -> Path:
        """The custodian service's database, unless it is on a server. Open it with `custodian/service/database.py`."""
        return self.root / "office.db"

    @property
    def spool(self) -> Path:
        """What this machine has logged while a shared database was down (`custodian/access_log/spool.py`)."""
        return self.root / "spool.db"

    @property
    def machine_id(self) -> Path:
        """What tells this folder from the others that share its database (`custodian/two_machines/machines.py`)."""
        return self.root / "machine-id"

    @property
    def emergency(self) -> Path:
        """Where earlier releases keep emergency summaries. `custodian/old_files.py` imports this and the next two."""
        return self.root / "emergency"

    @property
    def erasures(self) -> Path:
        return self.root / "erasures"

    @property
    def guardian_cards(self) -> Path:
        return self.root / "guardian-cards"

    @property
    def withheld(self) -> Path:
        """The withheld records, for programs of earlier releases (`custodian/reads/withheld.py`)."""
        return self.labels / ".withheld"

    @property
    def charts(self) -> Path:
        """Where earlier releases cache the owner of each record batch (`records/charts_file.py`)."""
        return self.root / "charts"

    @property
    def deposits(self) -> Path:
        """The private keys with which this validator decrypts the key shares that custodians deposit with it.

        Back them up like other secret keys, because data encrypted to them is never re-encrypted.
        """
        return self.root / "deposits"

    @property
    def passages(self) -> Path:
        """The epoch change proofs that this home's commands have verified. It is a cache and may be deleted."""
        return self.root / "passages"

    @property
    def address_book(self) -> Path:
        """The members' names, node keys and published addresses. The node keeps this cache up to date."""
        return self.root / "address-book"

    @property
    def lock(self) -> Path:
        return self.root / "lock"

    @property
    def fork_evidence(self) -> Path:
        """The proof that a node writes when it halts because the chain has forked."""
        return self.root / "fork-evidence.json"

    @property
    def ports(self) -> Path:
        return self.root / "ports.json"

    @property
    def change_mark(self) -> Path:
        """The last block with which the node has changed a row that the services copy (`change_mark.py`)."""
        return self.root / STATE_COPIES / "last-change"

    @property
    def vault(self) -> Path:
        """The folder of this organisation's encrypted records, unless they are in an S3 bucket."""
        return self.root / "vault"

    @property
    def bucket_ids(self) -> Path:
        """The ids of the stores that `vault.store` has led to (`records/objects/store_ids.py`)."""
        return self.root / "bucket.ids"

    @property
    def vault_backups(self) -> Path:
        """The keys of the vault's backup sets (`custodian/backup/vault.py`)."""
        return self.root / "vault-backups"

    @property
    def last_backup(self) -> Path:
        """The record of the newest backup (`last_backup.py`)."""
        return self.root / "last-backup.json"

    @property
    def lost_batches(self) -> Path:
        """The ids of the record batches whose loss in a restore the operator has accepted, one on each line."""
        return self.root / "lost-batches"

    @property
    def abandoned_blocks(self) -> Path:
        """Says which blocks the only validator has abandoned, until the operator has accepted their loss."""
        return self.root / "abandoned-blocks"

    @property
    def vault_copies(self) -> Path:
        """The replicas that we keep for other custodians, with a subfolder for each custodian."""
        return self.root / "vault-copies"

    def stand_in_tables(self, custodian: bytes) -> Path:
        """Return the path of the database with which we serve another custodian's readers as its failover replica."""
        return self.root / f"stand-in-{custodian.hex()}.db"

    @property
    def vault_lock(self) -> Path:
        return self.root / "vault.lock"

    @property
    def vault_audit(self) -> Path:
        """Where earlier releases keep the result of the last `vault audit`."""
        return self.root / "vault-audit.json"

    @property
    def vault_ports(self) -> Path:
        return self.root / "vault-ports.json"
