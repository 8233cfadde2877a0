"""Count which features have met in one answer. Faults live where features meet, so the long run needs every pair."""

from collections import Counter
from collections.abc import Collection
from itertools import combinations, product

from tests.privacy.oracle import queries
from tests.privacy.oracle.readers import STAFF
from tests.privacy.oracle.records import OURS
from tests.privacy.oracle.transcript import Exchange, Transcript

OUTAGES = ("quorum", "node", "all nodes", "gateway's nodes", "custodian", "database")
CIRCUMSTANCES = (
    *(f"no {one}" for one in OUTAGES),
    *("restart in an outage", "second gateway", "leases", "old nodes", "policy", "used-up quota"),
    *("suspension", "changed role", "departure", "restriction", "proxy", "merge"),
)
GATEWAY_WAYS = ("chart", "list", "glass", "write", "transaction", "export")
VAULT_WAYS = ("console", "carer", "record get")
"""An answer has one way, and any number of circumstances."""
_OF_GATEWAYS = ("second gateway", "leases", "no database", "no gateway's nodes")
_OF_STAFF = ("used-up quota", "suspension", "changed role", "departure")
_MEANINGLESS = {*product(VAULT_WAYS, _OF_GATEWAYS), *product(["carer"], _OF_STAFF)}
PAIRS = [
    pair
    for pair in (*combinations(CIRCUMSTANCES, 2), *product((*GATEWAY_WAYS, *VAULT_WAYS), CIRCUMSTANCES))
    if pair not in _MEANINGLESS
]


class PairCounts(Counter[tuple[str, str]]):
    """In how many answers each pair has met."""

    def add(self, transcript: Transcript) -> None:
        for exchange in transcript.exchanges:
            found = _circumstances(transcript, exchange)
            self.update(combinations([_way(exchange), *(one for one in CIRCUMSTANCES if found[one])], 2))

    def missing(self) -> list[str]:
        return [" with ".join(pair) for pair in PAIRS if not self[pair]]

    def __str__(self) -> str:
        rarest = (f"  {self[pair]:6}  {' with '.join(pair)}" for pair in sorted(PAIRS, key=self.__getitem__)[:10])
        return "\n".join([f"{len(PAIRS) - len(self.missing())} of {len(PAIRS)} pairs have met; the rarest:", *rarest])


def _way(exchange: Exchange) -> str:
    match exchange.query:
        case queries.Open(way=way):
            return way
        case queries.Create() | queries.Update():
            return "transaction" if exchange.is_entry else "write"
        case queries.Export():
            return "export"
        case queries.Search(patient=None):
            return "list"
        case queries.Search() | queries.Everything() | queries.Summary() | queries.Read() | queries.History():
            return "glass" if exchange.ask.caller.purpose == "BTG" else "chart"
    return "other"


def _charts(exchange: Exchange) -> Collection[str | None]:
    match exchange.query:
        case queries.Create(record) | queries.Update(record):
            return [record.chart]
        case queries.Read(name) | queries.History(name):
            return [one.chart for one in exchange.state.records if one.name == name]
        case queries.Search(patient=None):
            return [one.id for one in exchange.state.charts]
    return getattr(exchange.query, "patients", [getattr(exchange.query, "patient", None)])


def _circumstances(transcript: Transcript, exchange: Exchange) -> dict[str, object]:
    """What is about a person counts only if that is this answer's reader or patient."""
    state, reader, charts = exchange.state, exchange.ask.caller.subject, _charts(exchange)
    return {f"no {one}": one in state.outages for one in OUTAGES} | {
        "restart in an outage": exchange.started_s > transcript.began_s(exchange, OUTAGES),
        "second gateway": exchange.ask.gateway,
        "leases": state.settings.leases != "none",
        "old nodes": state.settings.nodes_are_old,
        "policy": state.policy,
        "used-up quota": reader in state.over_quota,
        "suspension": state.suspended & {reader, OURS},
        "changed role": state.staff.get(reader) != STAFF.get(reader),
        "departure": reader in state.departed,
        "restriction": any(one.restricts and one.chart in charts and state.is_in_force(one) for one in state.consents),
        "proxy": any(chart in charts for chart, _ in state.carers),
        "merge": any(one.other(chart) for one in state.merges for chart in charts),
    }
