"""The time that a simulated validator spends on its work. calibration.py fits these costs to a measured run."""

from collections.abc import Iterator
from pathlib import Path

import msgspec

from bench.scenario import Point, Stage
from p2pledger.primitives.errors import InvalidInput

COSTS = "costs.json"
SIMULATED = (
    "These figures are SIMULATED, not measured: the real engine ran in virtual time, with a modelled network and one "
    "modelled core and disk for each validator."
)


def kind_of(workload: str, operations: int) -> str:
    """Name a kind of transaction. Each kind has its own cost."""
    return workload if operations == 1 else f"{workload} with {operations} operations"


class CostModel(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A validator's costs, as stored in costs.json. CPU time is linear in transactions, bytes, votes and commits."""

    transaction_us: dict[str, float]
    """The CPU time for one transaction of each kind, apart from its bytes."""
    byte_us: float | None
    """The CPU time for each byte of a transaction. None if the measured run did not vary the payload."""
    vote_us: float
    """The CPU time for each consensus message verified. It stands for all work that grows with the number of peers."""
    commit_us: float
    """The CPU time for each durable write. It stands for all work that is done once per block."""
    sync_ms: float
    """The time that a durable write waits for the disk."""
    verify_share: float
    """The share of a transaction's cost that is due when it arrives. The rest is due when it is executed."""
    error: float = 0.0
    """The root mean square of the model's relative errors on the measured points."""
    source: str = ""
    """The measured run: its scenario, points, time, commit and CPU."""

    def check(self, stage: Stage, point: Point) -> None:
        """Raise InvalidInput unless the model knows what this point's transactions cost."""
        kind = kind_of(point.workload or stage.workload_name, point.operations)
        advice = "leave out --calibration to measure what is needed"
        if kind not in self.transaction_us:
            raise InvalidInput(f"point {point.name}: the calibration has no transactions of the kind {kind}; {advice}")
        if point.payload_bytes and self.byte_us is None:
            raise InvalidInput(f"point {point.name} has a payload, but the calibration did not vary it; {advice}")

    def transaction_ms(self, kind: str, size: float) -> float:
        """Return the CPU time for one transaction of `size` bytes."""
        return (self.transaction_us[kind] + size * (self.byte_us or 0.0)) / 1000

    def describe(self) -> Iterator[str]:
        """Yield the model as lines of Markdown."""
        yield f"Fitted to {self.source}. Its error on those points is {self.error:.0%} (root mean square).\n"
        for kind, cost_us in self.transaction_us.items():
            yield f"- transaction ({kind}): {cost_us:.1f} µs"
        if self.byte_us is not None:
            yield f"- each kB of a transaction: {1000 * self.byte_us:.1f} µs"
        yield f"- consensus message: {self.vote_us:.1f} µs"
        yield f"- durable write: {self.commit_us:.1f} µs, and {self.sync_ms:.2f} ms of waiting for the disk"


def load_costs(path: Path) -> CostModel:
    """Read a costs.json. Raise OSError, or InvalidInput if it is damaged."""
    try:
        costs = msgspec.json.decode(path.read_bytes(), type=CostModel)
    except msgspec.DecodeError as error:
        raise InvalidInput(f"{path} is not a cost model: {error}") from error
    values = (*costs.transaction_us.values(), costs.byte_us or 0.0, costs.vote_us, costs.commit_us, costs.sync_ms)
    if min(values) < 0 or not 0 <= costs.verify_share <= 1:
        raise InvalidInput(f"{path}: costs cannot be negative, and verify_share must be between 0 and 1")
    return costs
