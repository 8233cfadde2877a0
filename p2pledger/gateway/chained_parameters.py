"""Parse chained parameters, `_has`, `_list` and chained sort keys. `operations/joins.py` evaluates them."""

from collections.abc import Sequence

from p2pledger.gateway.r4 import Interface
from p2pledger.gateway.search.definitions import PARAMETERS, as_filter, has_valid_modifier
from p2pledger.gateway.search.joins import Criteria, Join, SortKey
from p2pledger.gateway.search.matching import can_evaluate
from p2pledger.service.http.errors import Fault, RequestError

JOINS_MAX, DEPTH_MAX = 10, 4
"""The most chained parameters in one search, and the most references that one of them follows."""
_TOO_DEEP = Fault(
    400, "too-costly", f"A search can have {JOINS_MAX} chained parameters, each through {DEPTH_MAX} references."
)
_NEEDS_TYPE = Fault(
    400, "invalid", "This reference can have any type, so a chain must name one, as in focus:Task.status."
)
_BAD_CHAIN = Fault(
    400,
    "not-supported",
    "This chain or _has is not supported. Write it as reference.parameter, reference:Type.parameter or "
    "_has:Type:reference:parameter, with types and parameters that GET metadata lists.",
)
_NO_CURRENT_LISTS = Fault(400, "not-supported", "_list takes the id of a List, not a name such as $current-problems.")
BAD_SORT = Fault(400, "not-supported", "These results cannot be sorted in this way. Use other keys in _sort.")


def is_join(name: str) -> bool:
    """Return whether a search parameter looks at other records."""
    return "." in name or name.startswith("_has:") or name == "_list"


def joins_in(interface: Interface, resource_type: str, given: Sequence[tuple[str, str]]) -> tuple[Join, ...]:
    """Parse the parameters for which `is_join` holds. Raise RequestError."""
    named = [(name, value) for name, value in given if is_join(name)]
    if len(named) > JOINS_MAX or any(name.count(".") + name.count("_has:") > DEPTH_MAX for name, _ in named):
        raise RequestError(_TOO_DEEP)
    found = [_join(interface, resource_type, name, value) for name, value in named]
    if None in found:
        raise RequestError(_BAD_CHAIN)
    return tuple(filter(None, found))


def sort_keys_in(interface: Interface, resource_type: str, given: Sequence[tuple[str, str]]) -> tuple[SortKey, ...]:
    """Parse a `_sort` that the gateway has to apply itself. Raise RequestError."""
    keys = [key for name, value in given if name == "_sort" for key in value.split(",")]
    if len(keys) > JOINS_MAX:
        raise RequestError(_TOO_DEEP)
    return tuple(_sort_key(interface, resource_type, key) for key in keys)


def _sort_key(interface: Interface, resource_type: str, key: str) -> SortKey:
    reference, _, name = key.removeprefix("-").rpartition(".")
    first, _, second = reference.partition(":")
    reference = f"{second}:{first}" if first in PARAMETERS else reference  # HAPI writes the type first.
    through = (
        _chain(interface, resource_type, f"{reference}.{name}", "") if reference and "." not in reference else None
    )
    types = [one.resource_type for one in through.branches] if through else [] if reference else [resource_type]
    parameters = [PARAMETERS[kind].get(name) for kind in types]
    if len({one and one.kind for one in parameters}) != 1 or not all(one and can_evaluate(one) for one in parameters):
        raise RequestError(BAD_SORT)
    return SortKey(name, key.startswith("-"), through)


def _join(interface: Interface, resource_type: str, name: str, value: str) -> Join | None:
    if name == "_list":
        if value.startswith("$"):
            raise RequestError(_NO_CURRENT_LISTS)
        return _reverse(interface, resource_type, "_has:List:item:_id", value.replace("List/", ""))
    return (_reverse if name.startswith("_has:") else _chain)(interface, resource_type, name, value)


def _reverse(interface: Interface, resource_type: str, name: str, value: str) -> Join | None:
    _, kind, reference, rest = (*name.split(":", 3), "", "")[:4]
    criteria = _criteria(interface, kind, rest, value)
    if criteria is None or reference not in interface.types[kind].parameters:
        return None
    reference = as_filter(kind, reference, "")[0]
    parameter = PARAMETERS[kind].get(reference)
    if parameter is None or not parameter.may_refer_to(resource_type):
        return None
    return Join(reference, parameter, True, (criteria,))


def _chain(interface: Interface, resource_type: str, name: str, value: str) -> Join | None:
    first, _, rest = name.partition(".")
    given, _, only = first.partition(":")
    reference = as_filter(resource_type, given, "")[0]
    parameter = PARAMETERS[resource_type].get(reference)
    if parameter is None or parameter.kind != "reference":
        return None
    types = (only,) if only else ("Patient",) if given == "patient" else parameter.targets
    if not types:
        raise RequestError(_NEEDS_TYPE)
    searchable = {kind: _criteria(interface, kind, rest, value) for kind in types if parameter.may_refer_to(kind)}
    if not any(searchable.values()):
        return None
    # A record whose subject is of a type that is not served is never shown. Other references can lead anywhere.
    kinds = [kind for kind in searchable if kind in interface.types or reference != "subject"]
    branches = (searchable[kind] or _unsearchable(interface, kind, rest, value) for kind in kinds)
    return Join(reference, parameter, False, tuple(filter(None, branches)))


def _unsearchable(interface: Interface, resource_type: str, name: str, value: str) -> Criteria | None:
    """Return what a chain asks of a type that the source cannot search by it, or None if R4 does not define that."""
    if resource_type not in PARAMETERS:
        return None
    if is_join(name):
        join = _join(interface, resource_type, name, value)
        return None if join is None else Criteria(resource_type, (), (join,), is_searchable=False)
    parameter = PARAMETERS[resource_type].get(name.partition(":")[0])
    if parameter is None or not has_valid_modifier(name, parameter.kind):
        return None
    return Criteria(resource_type, ((name, value),), is_searchable=False)


def _criteria(interface: Interface, resource_type: str, name: str, value: str) -> Criteria | None:
    """Return what the rest of a chain asks of one type, or None if that type cannot be searched in this way."""
    served = interface.types.get(resource_type)
    if served is None or served.source not in ("chart", "directory") or "search-type" not in served.interactions:
        return None
    if is_join(name):
        join = _join(interface, resource_type, name, value)
        return None if join is None else Criteria(resource_type, (), (join,))
    kind = served.parameters.get(name.partition(":")[0])
    if kind is None or not has_valid_modifier(name, kind):
        return None
    return Criteria(resource_type, (as_filter(resource_type, name, value),))
