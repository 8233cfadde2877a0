"""Lease the rest of a chart in which the patient has hidden visits or authors.

A request that declares no visit could be about a hidden one, so the chain denies it. Such a lease therefore declares
one fixed handle, which stands for every visit or author that none of her consents names. The judge still tests each
record with its real handles. The chain cannot tell that a new restriction narrows the lease, so the gateway must.
"""

from dataclasses import replace

from p2pledger.gateway.precheck.chart import Chart, NamedByConsents
from p2pledger.records.chart_index import ChartIndex, IndexEntry

UNNAMED = b"p2pl/unnamed/1".ljust(16, b"\0")


def named_in(chart: Chart) -> NamedByConsents:
    """Return what the consents of a patient and of her merged identities name."""
    return NamedByConsents.of(chart.all_scopes)


def names_more(chart: Chart, earlier: NamedByConsents) -> bool:
    """Return whether a chart's consents name a visit or an author that they did not name earlier."""
    now = named_in(chart)
    return not (now.authors <= earlier.authors and now.encounters <= earlier.encounters)


def is_unnamed(entry: IndexEntry, named: NamedByConsents) -> bool:
    """Return whether a record's visit and authors are known, and no consent tells them from `UNNAMED`."""
    is_known = entry.encounter is not None and bool(entry.authors) and not entry.wholes
    return is_known and entry.encounter not in named.encounters and named.authors.isdisjoint(entry.authors)


def as_unnamed(index: ChartIndex) -> ChartIndex:
    """Return the index with `UNNAMED` for each record's visit and authors."""
    return replace(index, entries=tuple(replace(one, authors=(UNNAMED,), encounter=UNNAMED) for one in index.entries))
