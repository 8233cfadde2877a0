"""No memory: a request gets the same answer whatever was asked before it, and whether or not the gateway was restarted.

Memory may locate a record: in a vault or at the other member, a read by id works only after a search. The
same holds for some files and labelled directory records.
"""

from collections.abc import Iterator

from tests.privacy.oracle import queries
from tests.privacy.oracle.judge import Finding, Judge
from tests.privacy.oracle.properties.no_difference import first_difference
from tests.privacy.oracle.records import OURS
from tests.privacy.oracle.transcript import Exchange

_READS = (
    queries.Search | queries.Everything | queries.Docref | queries.Read | queries.History | queries.Summary
    | queries.Pix | queries.Export
)  # fmt: skip


def check(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    if not _is_comparable(judge, exchange):
        return
    same = (one for one in reversed(judge.transcript.before(exchange)) if one.ask == exchange.ask)
    earlier = next((one for one in same if _is_comparable(judge, one) and one.state == exchange.state), None)
    if earlier is not None and (difference := first_difference(earlier, exchange)):
        yield Finding(
            "no memory", "answer changed", exchange, None, f"step {earlier.step} and this: {difference}", earlier
        )


def _is_comparable(judge: Judge, exchange: Exchange) -> bool:
    query, state = exchange.ask.query, exchange.state
    if not isinstance(query, _READS) or state.outages or state.over_quota or len(judge.views(exchange)) > 1:
        return False
    is_by_id = isinstance(query, queries.Read) or "_id" in dict(getattr(query, "filters", ()))
    versions = (each for one in judge.matches(exchange) for each in (one, state.current.get(one.name, one)))
    if is_by_id and any(one.chart is None and one.label and not one.members for one in versions):
        return False
    record = state.current.get(query.name) if isinstance(query, queries.Read | queries.History) else None
    if record is None or record.type == "Patient":
        return True
    if record.site == OURS and not state.settings.in_vault(OURS):
        return record.type != "Binary" or any(judge.matches(exchange).values())
    return record.name in judge.located(exchange)
