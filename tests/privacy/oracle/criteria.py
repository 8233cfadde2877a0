"""Which records `_since`, `_until` and `_typeFilter` select for an export or for `$everything`."""

from tests.privacy.oracle.queries import Parameters
from tests.privacy.oracle.records import Record

LAST_WEEK = "2024-06-08T00:00:00Z"
"""The only time that these parameters name. It lies between the settled records and the start of a case."""


def narrows(parameters: Parameters) -> bool:
    return any(name in ("_since", "_until", "_typeFilter") for name, _ in parameters)


def selects(parameters: Parameters, record: Record) -> bool:
    """A record must match one of the filters for its type, which are all by category."""
    names = dict(parameters)
    filters = [x for name, x in parameters if name == "_typeFilter" and x.startswith(f"{record.type}?")]
    is_in_time = ("_since" if record.is_settled else "_until") not in names
    return is_in_time and (not filters or any(record.category in x.partition("=")[2].split(",") for x in filters))
