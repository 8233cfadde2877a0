"""Ask whole nodes what patients and gateways ask: for logs with their proofs, and whether leases still hold."""

from collections.abc import Sequence
from contextlib import suppress
from random import Random

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.requests import FAULTS
from p2pledger.health.access.leases import is_lease
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.network.lease_api import LeasesChanged, WatchLeases
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.primitives.ids import Bytes16
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.checker.leases import Vouching
from p2pledger.sim.whole.machine import Machine
from p2pledger.sim.whole.member_clients import AGAIN_S, MemberClients
from p2pledger.sim.whole.trace import RunRecorder

_PAUSE_S = (0.05, 0.4)


async def read_logs(clients: MemberClients, testimony: RunRecorder, chance: Random) -> None:
    """Read one log after another through the members' clients, until cancelled. The checker sees each reply."""
    health = testimony.observer.health
    while health is not None:
        await trio.sleep(chance.uniform(*_PAUSE_S))
        if health.accesses.heads:
            with suppress(P2PLedgerError):
                await chance.choice(clients.ledgers).log(chance.choice(sorted(health.accesses.heads)))
                testimony.observer.reached["log read"] += 1


async def watch_leases(
    clients: MemberClients, testimony: RunRecorder, machine: Machine, keys: dict[bytes, SigningKey]
) -> None:
    """Keep asking a node about the leases of the gateways among `keys`, until cancelled."""
    async with clients.open(SigningKey(bytes(32)), [clients.nodes[machine.index]], "gateway") as ledger:
        while testimony.observer.health is not None:
            await trio.sleep(_PAUSE_S[1])
            by_gateway: dict[bytes, list[Bytes16]] = {}
            for request in (one.operations[0] for one in testimony.history if one.is_ok):
                if isinstance(request, AccessRequest) and is_lease(request) and request.reader_eph_x25519 in keys:
                    by_gateway.setdefault(request.reader_eph_x25519, []).append(request.access_id)
            for gateway, leases in by_gateway.items():
                with suppress(*FAULTS):
                    await _ask(ledger.as_account(keys[gateway]), testimony, machine, leases)


async def _ask(gateway: LedgerClient, testimony: RunRecorder, machine: Machine, leases: Sequence[Bytes16]) -> None:
    if machine.node is None or machine.is_dead:
        return
    tip, question = machine.node.driver.ledger.tip(), WatchLeases(0, tuple((one, 0) for one in sorted(set(leases))), 0)
    changed = dict((await gateway.ask_one(gateway.nodes[0], question, LeasesChanged)).changed)
    for access_id in leases:
        if (version := changed.get(access_id, 0)) is not None:
            testimony.observer.vouched(Vouching(machine.index, access_id, version, tip))


async def prove_logs(ledger: LedgerClient, testimony: RunRecorder, node: int, bound_s: float) -> None:
    """Check that a client's only node proves every log, with all its lines, within `bound_s` (I14)."""
    health = testimony.observer.health
    deadline, problem = trio.current_time() + bound_s, "no answer"
    for pid, (count, _) in sorted(health.accesses.heads.items()) if health else ():
        with trio.move_on_at(deadline) as waiting:
            while problem := await _problem(ledger, pid, count):
                await trio.sleep(5 * AGAIN_S)
        if waiting.cancelled_caught:
            raise InvariantBroken(f"I14: node {node} does not prove log {pid.hex()} within {bound_s:g} s: {problem}")
        testimony.observer.reached["log proven"] += 1


async def _problem(ledger: LedgerClient, pid: bytes, count: int) -> str:
    try:
        lines = (await ledger.log(pid)).lines
    except P2PLedgerError as error:
        return str(error)
    return "" if len(lines) >= count else f"it proves {len(lines)} of {count} lines"
