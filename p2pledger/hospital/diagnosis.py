"""Query every reachable node, and describe the state of the whole consortium."""

from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from typing import Any

import trio

from p2pledger.client.discovery import presented_keys
from p2pledger.client.doctor import ConsortiumDiagnosis
from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.client.line_copies import line_columns
from p2pledger.client.links import Node
from p2pledger.client.node_survey import VISIT_S_MAX, NodeSurvey, survey_nodes
from p2pledger.engine.diagnosis import Check, failed
from p2pledger.home.home import Home
from p2pledger.node.monitoring.offline_diagnosis import diagnose_offline
from p2pledger.primitives.errors import Unreachable
from p2pledger.sdk.connector import Connector
from p2pledger.sdk.node_locator import own_node

Shown = Callable[["ConsortiumDiagnosis", "LedgerClient | None"], Awaitable[None]]


def diagnose(connection: Connector, show: Shown, rounds: int | None = 1, every_s: float = 0.0) -> None:
    """Query the home's node, those in --node and all nodes that they know, and pass the diagnosis to `show`.

    Do this `rounds` times, or until interrupted if `rounds` is None, pausing for `every_s` in between.
    """
    home = connection.home() if connection.genesis_file is None else None
    nodes, failure = _nodes(connection, home)
    founding, epochs, account = connection.founding(), connection.epochs(), connection.anybody()

    def diagnosis_of(visits: list[NodeSurvey]) -> ConsortiumDiagnosis:
        known = {one.node.key for one in visits}
        silent = [one for one in failure if one.node.key not in known]
        return ConsortiumDiagnosis([_with_local_cause(home, one) for one in (*silent, *visits)], founding.names)

    async def main() -> None:
        asked = nodes if home is None else [*nodes, *await _substitutes(connection, home, nodes)]
        if not asked:
            await show(diagnosis_of([]), None)
            return
        async with open_ledger(founding, asked, account, epochs=epochs) as ledger:
            done = 0
            while True:
                visits = await survey_nodes(ledger)
                await show(diagnosis_of(visits), ledger)
                done += 1
                if done == rounds:
                    return
                await trio.sleep(every_s)

    trio.run(main)


def _nodes(connection: Connector, home: Home | None) -> tuple[list[Node], list[NodeSurvey]]:
    """Return the nodes to query, and a failed visit for the home's own node if its port is not known."""
    nodes = connection.nodes() if connection.node_texts or home is None else []
    if home is None or home.node in {node.key for node in nodes}:
        return nodes, []
    try:
        return [own_node(home), *nodes], []
    except Unreachable as error:
        return nodes, [NodeSurvey(Node("localhost", 0, home.node, home.card.name), failure=str(error))]


async def _substitutes(connection: Connector, home: Home, nodes: list[Node]) -> list[Node]:
    """Return the other validators that answer at a published address, if none of `nodes` answers."""
    book, validators = connection.locator().book, connection.epochs().charters.newest.validators
    known = {home.node, *(node.key for node in nodes)}
    others = [
        Node(at.host, at.port, one.node, one.name)
        for one in book.contacts
        if (at := one.addresses.client) and validators.of_node(one.node) and one.node not in known
    ]
    if not others:
        return []
    with trio.move_on_after(VISIT_S_MAX):
        if await presented_keys([(node.host, node.port) for node in nodes]):
            return []
    presented = await presented_keys([(node.host, node.port) for node in others])
    return [node for node in others if presented.get((node.host, node.port)) == node.key]


def _with_local_cause(home: Home | None, visit: NodeSurvey) -> NodeSurvey:
    """If the home's own node did not answer, add the likely cause and remedy to its visit."""
    if home is None or visit.node.key != home.node or visit.status is not None:
        return visit
    failure, remedy = diagnose_offline(home, visit.failure)
    return replace(visit, failure=failure, remedy=remedy)


def chain_status_phrase(found: ConsortiumDiagnosis) -> str:
    """Summarise whether the chain is making progress. The phrases are JSON values, so they must not change."""
    if found.is_from_outside and not found.moves:
        return "not visible from this node"
    return "nobody answers" if not found.answers else "moves" if found.moves else "does not move"


def member_rows(found: ConsortiumDiagnosis) -> Iterator[dict[str, Any]]:
    """Yield a row for each member. Unknown values are None, such as `answers` for a node that was not queried."""
    lines = next((one.lines for one in found.visits if one.lines is not None), None)
    nodes = {name: node for node, name in found.names.items()}
    answers = {name: (status, condition) for name, status, condition in found.answers}
    silent = {found.name(one.node) for one in found.visits if one.status is None}
    for name in sorted({*found.names.values(), *answers, *silent}):
        status, condition = answers.get(name, (None, None))
        machine = None if condition is None else condition.machine
        seen = None if found.is_from_outside else found.seen(name)
        abstains = condition is not None and Check.VOTING in failed(condition.troubles)
        is_away = name in silent or (seen is not None and not seen.is_heard)
        yield {
            "member": name,
            "answers": True if status is not None else False if is_away else None,
            "version": None if status is None else status.version,
            "height": None if status is None else status.height,
            "view": None if status is None else status.view,
            "votes": None if seen is None else seen.votes and not abstains and name not in found.still,
            "clock_offset_s": None if seen is None or seen.clock_ms is None else round(seen.clock_ms / 1000, 1) + 0.0,
            "pending": None if status is None else status.pending_transactions,
            "used_mib": None if machine is None else machine.used_mib,
            "free_mib": None if machine is None else machine.free_mib,
            **line_columns(lines, nodes.get(name)),
        }
