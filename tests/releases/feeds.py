"""Compare what a released subscriber gets with what the scenario has done."""

from collections.abc import Sequence
from dataclasses import dataclass

from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.registry import decode_event
from tests.releases.consortium import Consortium

_SECOND = ("access", "consent", "break-glass", "recovery", "release", "erasure", "integrity")
_THIRD = (*_SECOND, "contract")
_FOURTH = (*_THIRD, "consent-settings")
TOPICS = {"0.2.0": _SECOND, "0.3.0": _THIRD, "0.4.0": _FOURTH, "0.5.0": _FOURTH}


@dataclass(frozen=True)
class Event:
    """An event of the scenario, as a release's own code classifies it."""

    height: int
    tag: int
    topics: Sequence[str] | None
    """None if the release does not know the event."""
    person: str = ""
    is_verbatim: bool = False
    """Whether the release can decode the very bytes."""


def events_of(consortium: Consortium, release: str) -> list[Event]:
    """Return all events of the scenario. Every release knows access decisions, whatever their basis."""
    encoded = [(one.executed.receipt.height, data) for one in consortium.chain.done for data in one.executed.known]
    file = consortium.folder / "events"
    file.write_text("\n".join(data.hex() for _, data in encoded))
    events = []
    for (height, data), classified in zip(encoded, consortium.library(release, "classify", file), strict=True):
        event = decode_event(data)
        other = (["access"], event.pid.hex()) if isinstance(event, AccessDecided) else (None,)
        events.append(Event(height, event.__struct_config__.tag, *(classified or other), is_verbatim=bool(classified)))
    return events


def check(
    consortium: Consortium, release: str, topics: Sequence[str], pid: bytes = b"", first: int = 1, nodes: int = 1
) -> None:
    """Check that a subscription delivers exactly the events that the release knows, with proofs wherever possible."""
    events = events_of(consortium, release)
    unprovable = {one.height for one in events if not one.is_verbatim or (pid and one.person != pid.hex())}
    expected = [
        [one.height, one.tag, one.height not in unprovable]
        for one in events
        if one.height >= first and set(one.topics or ()) & set(topics) and pid.hex() in ("", one.person)
    ]
    assert expected, "the scenario has no such event"
    found = consortium.library(release, "follow", ",".join(topics), pid.hex(), first, len(expected), nodes=nodes)
    assert found == expected
