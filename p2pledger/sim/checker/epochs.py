"""Track each epoch's validators and parameters, from the epoch configurations that nodes store (P17, P18)."""

from dataclasses import dataclass, replace
from hashlib import sha256
from typing import Any

from p2pledger.sim.checker.blocks import Founding, Header, Seat
from p2pledger.sim.checker.encoding import Unreadable, array, listed, number, pack, sized, tagged_hash, unpack


@dataclass(frozen=True, slots=True)
class Charter:
    """An epoch's configuration, as announced by the last block of the previous epoch."""

    epoch: int
    first: int
    founding: Founding
    """The genesis, with this epoch's validators and parameters substituted."""


class KnownEpochs:
    """The epoch configurations of one chain that are known so far."""

    def __init__(self, founding: Founding, candidates: frozenset[bytes] = frozenset()) -> None:
        """Start with epoch 0. `candidates` are the consensus keys that may become validators later."""
        self._known = [Charter(0, 1, founding)]
        self.keys = candidates.union(seat.key for seat in founding.seats)
        """The consensus keys of all current and potential validators."""
        self.nodes = set(founding.nodes)
        """The node keys of all past and current validators."""

    @property
    def newest(self) -> Founding:
        """The configuration of the latest epoch."""
        return self._known[-1].founding

    @property
    def newest_epoch(self) -> int:
        """The number of the latest epoch."""
        return self._known[-1].epoch

    def of(self, epoch: int) -> Founding | None:
        """Return an epoch's configuration, or None if it is not known."""
        return self._known[epoch].founding if 0 <= epoch < len(self._known) else None

    def known(self, epoch: int) -> Founding:
        """Return the configuration of an epoch that the caller is sure has been recorded already."""
        return self._known[epoch].founding

    def epoch_at(self, height: int) -> int:
        """Return the latest known epoch that begins at or below this height."""
        return next(term.epoch for term in reversed(self._known) if term.first <= height)

    def learn(self, data: bytes, last: Header) -> Charter:
        """Parse and record an epoch configuration.

        Raises Unreadable unless `last`, the previous epoch's last header, contains the configuration's hash.
        """
        rules, number_, first, validators, parameters = array(unpack(data), 5)
        epoch = number(number_)
        if tagged_hash(b"p2pl/charter/1", data) != last.next_charter or number(first) != last.height + 1:
            raise Unreadable(f"block {last.height} does not commit to this epoch configuration")
        if epoch < len(self._known):
            return self._known[epoch]
        seats = tuple(sorted((_seat(one) for one in listed(validators)), key=lambda seat: seat.key))
        window, _, timeout_cap_ms, drift_ms, heartbeat_ms, _, checkpoint_interval, *_ = array(
            listed(parameters)[:18], 18
        )
        founding = replace(
            self._known[0].founding,
            rules=number(rules),
            seats=seats,
            nodes=frozenset(seat.node for seat in seats),
            window=window,
            timeout_cap_ms=timeout_cap_ms,
            drift_ms=drift_ms,
            heartbeat_ms=heartbeat_ms,
            checkpoint_interval=checkpoint_interval,
            validators_hash=sha256(pack([[seat.key, seat.node, seat.organisation] for seat in seats])).digest(),
            parameters_hash=sha256(pack(parameters)).digest(),
            parameters=parameters,
        )
        self._known.append(Charter(epoch, first, founding))
        self.nodes |= founding.nodes
        return self._known[-1]


def _seat(value: Any) -> Seat:
    key, node, organisation = array(value, 3)
    return Seat(sized(key), sized(node), sized(organisation, 16))
