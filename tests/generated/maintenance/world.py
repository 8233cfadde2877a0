"""What a sequence has built, and the model of what must be true of it. The model is fed only by what users saw."""

from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from tests.generated.maintenance.consortium import Consortium
from tests.generated.maintenance.gateway import Gateway
from tests.generated.maintenance.shared_stores import SharedStores


class Refusal(Exception):
    """A command has declined a step with a reason, before anything was given up."""


class OutOfReach(Exception):
    """Something that must be readable was not, just now."""


@dataclass(frozen=True)
class Record:
    """A record in the custodian's vault."""

    ref: str
    resource: dict
    index: Path
    """A chart index that lists it."""


@dataclass
class Patient:
    name: str
    pid: str
    index: Path | None = None
    access: str | None = None
    """The reader's access to the records in `index`. Reading under it needs key shares, but no new block."""
    records: list[Record] = field(default_factory=list)
    """The records that must open."""
    erased: list[Record] = field(default_factory=list)
    block: str | None = None
    """The id of the restriction with which the patient has blocked the custodian's staff."""
    decisions: dict[int, bool] = field(default_factory=dict)
    """Whether access was allowed, by the number of the log line that a reader was told."""
    gateway_reads: int = 0
    log: list[tuple] = field(default_factory=list)
    """The log as it was last proven."""
    listed: set[str] = field(default_factory=set)
    """The versions of her allergy that her access details have ever had. Each answer of the gateway has a new one."""
    leases: dict[str, set[str]] = field(default_factory=dict)
    """The same by lease."""


@dataclass
class World:
    consortium: Consortium
    gateway: Gateway
    patients: dict[str, Patient] = field(default_factory=dict)
    reader: str = ""
    """The id of another hospital's doctor, who has every patient's consent."""
    serial: int = 0
    postponed: list[Callable[[], None]] = field(default_factory=list)
    """What has to wait until the replica's holder is back."""
    stores: SharedStores | None = None
    certified: set[tuple[str, str]] = field(default_factory=set)
    """Who has certified the erasure of which object, in a sequence with `stores`."""

    def new_name(self, stem):
        """Return a name that has not been used in this sequence."""
        self.serial += 1
        return f"{stem}-{self.serial}"

    def person(self, wallet, at, node=None):
        """Return the options with which somebody without a home acts, at one validator's node."""
        options = (node or self.consortium.voters()[0]).node_option
        return "--home", "nowhere", "--genesis", "genesis", *options, "--wallet", f"{wallet}.wallet", "--at", at
