"""Put the links between a baseline's nodes through the same relay as those between our validators."""

from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass

from bench.relay import RelayCommand, RelayPlan, Route
from bench.running_relay import RunningRelay, full_mesh
from p2pledger.sim.wan import Wan


@dataclass(frozen=True)
class PeerLinks:
    """How the nodes of a baseline reach each other."""

    ports: Sequence[int] = ()
    """The ports on which the nodes listen for their peers."""
    wan: Wan | None = None
    relay: RunningRelay | None = None

    def port(self, source: int | None, target: int) -> int:
        """Return the port that `source` must dial to reach `target`. The source is None for shared addresses."""
        return self.ports[target] if self.relay is None or source == target else self.relay.ports[source, target]

    async def identify(self, pids: Sequence[int]) -> None:
        """Tell the relay the nodes' processes, so that it can tell who dials a shared address."""
        if self.relay is not None:
            await self.relay.send(RelayCommand(pids=tuple(pids)))

    def cpu_s(self) -> float:
        """Return the relay's CPU time, or 0 if there is no relay."""
        return 0.0 if self.relay is None else self.relay.cpu_s()


@asynccontextmanager
async def peer_links(
    wan: Wan | None,
    seed: int,
    ports: Sequence[int],
    other_ports: Sequence[int] = (),
    *,
    has_shared_addresses: bool = False,
) -> AsyncIterator[PeerLinks]:
    """Run a relay between the nodes that will listen on `ports`, unless `wan` is None.

    `other_ports` are further ports that the nodes will bind. With `has_shared_addresses`, a node has one address that
    all its peers dial; call `identify` once the nodes run.
    """
    if wan is None:
        yield PeerLinks(ports)
        return
    routes = [Route(None, *target) for target in enumerate(ports)] if has_shared_addresses else full_mesh(ports)
    plan = RelayPlan(routes, wan, seed, frozenset((*ports, *other_ports)))
    async with aclosing(await RunningRelay.start(plan)) as relay:
        yield PeerLinks(ports, wan, relay)
