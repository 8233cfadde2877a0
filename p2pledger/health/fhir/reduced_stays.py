"""Take the sensitive diagnoses out of a stay, so that its ward can see it, and put them back when it is written.

The result carries no mark, because a mark would say that there was such a diagnosis. `inheritance` decides which stays
this is for.
"""

from collections.abc import Callable, Iterator
from typing import Any

from p2pledger.health.fhir.resources import objects_in

_Json = dict[str, Any]
_KEPT = frozenset({"resourceType", "id", "meta", "subject", "status", "class"})


def reduced(stay: _Json, is_telling: Callable[[str, Any], bool]) -> _Json:
    """Return a stay without its narrative, and without each value that `is_telling`, given its element's name."""
    inside = [one for one in _values(stay, "contained") if isinstance(one, dict)]
    gone = {f"#{one.get('id')}" for one in inside if is_telling("contained", one)}

    def is_kept(name: str, value: Any) -> bool:
        return name in _KEPT or (name != "text" and gone.isdisjoint(_addresses(value)) and not is_telling(name, value))

    kept = {name: [one for one in _values(stay, name) if is_kept(name, one)] for name in stay}
    if len(kept.get("diagnosis", ())) < len(_values(stay, "diagnosis")):
        kept["diagnosis"] = _ranked_anew(kept["diagnosis"])
    return {name: some if isinstance(stay[name], list) else some[0] for name, some in kept.items() if some}


def restored(stored: _Json, shown: _Json, sent: _Json) -> _Json:
    """Return what a writer has `sent`, with all that was taken out of the `stored` stay before it was `shown`."""
    found = dict(sent)
    for name in (one for one in stored if stored[one] != shown.get(one)):
        if sent.get(name) == shown.get(name):
            found[name] = stored[name]
        elif isinstance(stored[name], list):
            known = [*map(_unranked, (*_values(shown, name), *_values(sent, name)))]
            found[name] = [*_values(sent, name), *(one for one in stored[name] if _unranked(one) not in known)]
        elif name != "text" and isinstance(stored[name], dict) and isinstance(sent.get(name), dict):
            found[name] = stored[name] | sent[name]
    return found


def _values(resource: _Json, name: str) -> list[Any]:
    value = resource.get(name, [])
    return value if isinstance(value, list) else [value]


def _addresses(value: Any) -> Iterator[str]:
    return (str(one.get("reference")) for one, _ in objects_in(value))


def _ranked_anew(diagnoses: list[Any]) -> list[Any]:
    """Close the gap that a missing diagnosis leaves in the ranks."""
    ranked = [one for one in diagnoses if isinstance(one, dict) and isinstance(one.get("rank"), int)]
    ranks = sorted({one["rank"] for one in ranked})
    return [one | {"rank": ranks.index(one["rank"]) + 1} if one in ranked else one for one in diagnoses]


def _unranked(value: Any) -> Any:
    return {name: one for name, one in value.items() if name != "rank"} if isinstance(value, dict) else value
