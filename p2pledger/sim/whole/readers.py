"""Ask whole nodes what patients and gateways ask: for logs and consents, and whether leases still hold."""

from contextlib import suppress
from random import Random

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.requests import FAULTS
from p2pledger.health.access.leases import is_lease
from p2pledger.health.consent.contracts import AccessRequest, decode_consent
from p2pledger.health.consent.proxies import ProxyGrant
from p2pledger.health.identity import directory
from p2pledger.health.wire.lease_api import LeasesChanged, WatchLeases
from p2pledger.health.wire.patient_api import ConsentStateReply, GetConsentState
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.primitives.ids import Bytes16
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.checker.consents import Listing
from p2pledger.sim.checker.leases import Vouching
from p2pledger.sim.whole.machine import Machine
from p2pledger.sim.whole.member_clients import AGAIN_S, MemberClients
from p2pledger.sim.whole.trace import RunRecorder
from p2pledger.sim.whole.workload_world import WorkloadWorld

_PAUSE_S = (0.05, 0.4)
_LOOK_EVERY_S = 0.03
_CLOCK_ERROR_MS = 60_000
"""More than any simulated machine's clock is wrong by."""


async def read_logs(clients: MemberClients, testimony: RunRecorder, chance: Random) -> None:
    """Read one log after another through the members' clients, until cancelled. The checker sees each reply."""
    health = testimony.observer.health
    while health is not None:
        await trio.sleep(chance.uniform(*_PAUSE_S))
        if health.accesses.heads:
            with suppress(P2PLedgerError):
                await chance.choice(clients.ledgers).log(chance.choice(sorted(health.accesses.heads)))
                testimony.observer.reached["log read"] += 1


async def question_nodes(world: WorkloadWorld, clients: MemberClients, chance: Random) -> None:
    """After each block, ask some node about the leases and about a proxy's view of consents, until cancelled.

    A node that overlooks a change gives a wrong answer only until the next change to the same lease.
    """
    asked_at = 0
    async with clients.open(SigningKey(bytes(32)), clients.nodes, "gateway") as ledger:
        while world.observer.health is not None:
            await trio.sleep(_LOOK_EVERY_S)
            heights = world.heights()
            if max(heights) <= asked_at:
                continue
            asked_at = max(heights)
            machine = chance.choice([one for one in world.nodes if heights[one.index] == asked_at])
            done = [one.operations[0] for one in world.history if one.is_ok]
            with trio.move_on_after(_PAUSE_S[1]), suppress(*FAULTS):
                await _ask_about_leases(ledger, world, machine, done)
                if proxies := [one for one in done if isinstance(one, ProxyGrant)]:
                    await _ask_as_proxy(ledger, world, machine, chance.choice(proxies))


async def _ask_about_leases(ledger: LedgerClient, world: WorkloadWorld, machine: Machine, done: list[Record]) -> None:
    by_gateway: dict[bytes, set[Bytes16]] = {}
    for request in done:
        if isinstance(request, AccessRequest) and is_lease(request) and request.reader_eph_x25519 in world.keys:
            by_gateway.setdefault(request.reader_eph_x25519, set()).add(request.access_id)
    for gateway, leases in by_gateway.items():
        if machine.node is None or machine.is_dead:
            return
        tip, earliest_ms = machine.node.driver.ledger.tip(), world.wall_ms - _CLOCK_ERROR_MS
        question = WatchLeases(0, tuple((one, 0) for one in sorted(leases)), 0)
        client = ledger.as_account(world.keys[gateway])
        changed = dict((await client.ask_one(client.nodes[machine.index], question, LeasesChanged)).changed)
        for access_id, _ in question.leases:
            if (version := changed.get(access_id, 0)) is not None:
                world.observer.vouched(Vouching(machine.index, access_id, version, tip, earliest_ms))


async def _ask_as_proxy(ledger: LedgerClient, world: WorkloadWorld, machine: Machine, grant: ProxyGrant) -> None:
    """List a patient's consents. The reply names no height, so it is checked only if the node's has not changed."""
    engine = machine.engine
    proxy = None if engine is None else directory.identity_of(grant.proxy, engine.executor.state)
    if engine is None or proxy is None or proxy.key not in world.keys:
        return
    height, client = engine.executor.executed, ledger.as_account(world.keys[proxy.key])
    reply = await client.ask_one(client.nodes[machine.index], GetConsentState(0, grant.pid), ConsentStateReply)
    if machine.engine is engine and engine.executor.executed == height:
        shown = {decode_consent(data).terms.consent_id for data in reply.consents.identities[0].consents}
        shown.update(consent_id for consent_id, _ in reply.details)
        world.observer.listed(Listing(machine.index, proxy.key, grant.pid, frozenset(shown), height))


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
