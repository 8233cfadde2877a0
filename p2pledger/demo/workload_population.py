"""Turn a `Workload` into signed transactions for real nodes, with the same methods as the health `Population`."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import count as count_from
from itertools import islice
from random import Random

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.chain.transaction import sign
from p2pledger.demo.population import Organisation, PlannedTransaction, Sender
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Millis
from p2pledger.sim.workload import Workload
from p2pledger.wallet.keyring import OrganisationWallet

KIND = "workload"


class WorkloadPopulation:
    """Members that take turns at sending what `Workload.operations` returns."""

    def __init__(
        self,
        founding: VerifiedGenesis,
        members: Sequence[OrganisationWallet],
        workload: Workload,
        seed: int,
        now_ms: int,
    ) -> None:
        self.founding = founding
        self.organisations = [Organisation(member.organisation, Sender(member.account)) for member in members]
        self._workload = workload
        self._random = Random(seed)  # noqa: S311 -- a repeatable load
        self._rounds = count_from()
        self._expires_ms = Millis(now_ms + DAY_MS - 3_600_000)

    def registrations(self) -> Iterator[PlannedTransaction]:
        """Yield nothing, because the members already have accounts."""
        return iter(())

    def stock(self, workload: str, count: int, zipf: float) -> list[PlannedTransaction]:
        """Return an empty list, because a workload needs no transactions in advance."""
        return []

    def plan(
        self, workload: str, count: int, zipf: float, operations: int = 1, payload_bytes: int = 0
    ) -> Iterator[PlannedTransaction]:
        """Yield the next `count` transactions. Each one joins the results of `operations` calls of the workload.

        Raise InvalidInput if the workload raises or returns no operation.
        """
        for round_ in islice(self._rounds, count):
            try:
                drawn = [one for _ in range(operations) for one in self._workload.operations(self._random, round_)]
            except Exception as error:
                raise InvalidInput(f"{self._name}.operations raised {error!r} in round {round_}") from error
            if not drawn:
                raise InvalidInput(f"{self._name}.operations returned no operation in round {round_}")
            session = round_ % len(self.organisations)
            sender = self.organisations[session].sender
            nonce = sender.next_nonce()
            data = sign(self.founding.chain, sender.key, nonce, self._expires_ms, drawn)
            yield PlannedTransaction(KIND, session, sender.key.public, nonce, 1, len(drawn), data)

    def release_nonces(self, unsent: Iterable[PlannedTransaction]) -> None:
        """Release the nonces of transactions that will never be sent, and all later nonces of their senders."""
        for planned in unsent:
            sender = self.organisations[planned.session].sender
            sender.nonce = min(sender.nonce, planned.nonce - 1)

    @property
    def _name(self) -> str:
        return type(self._workload).__name__


def application_of(workload: Workload, reference: str) -> str:
    """Return the setting `node.application` for a workload: its reference, or "" if it uses the health application."""
    from p2pledger.health.application import HealthApplication

    return "" if isinstance(workload.application, HealthApplication) else reference
