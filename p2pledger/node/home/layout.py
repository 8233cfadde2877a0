"""Where things lie in a member's home; what they are stands in `home.py`."""

from dataclasses import dataclass
from pathlib import Path

NODE_KEY_NAMES = ("consensus", "node")
ORGANISATION_KEY_NAMES = ("account", "box")
KEY_NAMES = (*NODE_KEY_NAMES, *ORGANISATION_KEY_NAMES)


@dataclass(frozen=True, slots=True)
class Layout:
    """Where things lie in a home."""

    root: Path
    organisation_keys: Path | None = None
    """Where account and box key lie; None: beside the node's."""

    def key(self, name: str) -> Path:
        return (self.office if name in ORGANISATION_KEY_NAMES else self.keys) / f"{name}.key"

    @property
    def keys(self) -> Path:
        return self.root / "keys"

    @property
    def pin(self) -> Path:
        """Opens the device that holds the consensus key, where one does."""
        return self.keys / "pin"

    @property
    def office(self) -> Path:
        """The folder of the organisation's keys."""
        return self.organisation_keys or self.keys

    @property
    def account_now(self) -> Path:
        """The account key that signs for the organisation where it has replaced the card's."""
        return self.office / "account.now"

    @property
    def account_present(self) -> Path:
        """The key that signs for the organisation now."""
        return self.account_now if self.account_now.exists() else self.key("account")

    @property
    def account_next(self) -> Path:
        """The account key that is about to replace it."""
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
        """The chain that this home joins after its founding, or has shown another card since: that of `card` holds."""
        return self.root / "joins"

    @property
    def ended(self) -> Path:
        """Says that this home's seat has ended, and that its consensus key is erased."""
        return self.root / "ended"

    @property
    def config(self) -> Path:
        return self.root / "config.toml"

    @property
    def sign_floor(self) -> Path:
        return self.root / "sign_floor"

    @property
    def shares(self) -> Path:
        """Seeds and shares of joint keys; secret, and not for backups (docs/running.md)."""
        return self.root / "shares"

    @property
    def labels(self) -> Path:
        """The organisation's tables of sensitive codes (`custodian/ingest/labelling.py`)."""
        return self.root / "labels"

    @property
    def vitals(self) -> Path:
        """The minutes of this house's vital signs that are in no record yet (`client/vitals/`)."""
        return self.root / "vitals"

    @property
    def medicine_names(self) -> Path:
        """The secret by which members name packages on the chain (`medicines/client.py`)."""
        return self.root / "medicines.key"

    @property
    def office_tables(self) -> Path:
        """What the house knows for its gateways (`custodian/service/database.py`)."""
        return self.root / "office.db"

    @property
    def withheld(self) -> Path:
        """Records that turned out to be more sensitive than they were committed to."""
        return self.labels / ".withheld"

    @property
    def charts(self) -> Path:
        """Notes by which a patient's batches are found quickly; they may be lost."""
        return self.root / "charts"

    @property
    def deposits(self) -> Path:
        """Deposit keys; secret, and to be backed up as keys are: what is sealed to them is never sealed anew."""
        return self.root / "deposits"

    @property
    def passages(self) -> Path:
        """Which members may sign, as the home's commands have learnt it; it may be lost."""
        return self.root / "passages"

    @property
    def lock(self) -> Path:
        return self.root / "lock"

    @property
    def ports(self) -> Path:
        return self.root / "ports.json"

    @property
    def vault(self) -> Path:
        """The folder of our own sealed records, where they do not lie in a bucket."""
        return self.root / "vault"

    @property
    def vault_copies(self) -> Path:
        """The folder of what we keep for other custodians, a folder for each."""
        return self.root / "vault-copies"

    def stand_in_tables(self, custodian: bytes) -> Path:
        """The file with what another custodian has told us, so that we can serve its readers."""
        return self.root / f"stand-in-{custodian.hex()}.db"

    @property
    def vault_lock(self) -> Path:
        return self.root / "vault.lock"

    @property
    def vault_audit(self) -> Path:
        """What the last `vault audit` found."""
        return self.root / "vault-audit.json"

    @property
    def vault_ports(self) -> Path:
        return self.root / "vault-ports.json"
