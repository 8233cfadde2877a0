"""The form in which an upstream stay is served to a reader who may not see its diagnoses (`fhir.reduced_stays`)."""

from collections.abc import Callable
from dataclasses import dataclass, field

from p2pledger.health.fhir.editing import editable, edited
from p2pledger.health.fhir.inheritance import VISITS, RecordLinks
from p2pledger.health.fhir.kept_marks import without_marks
from p2pledger.health.fhir.reduced_stays import reduced, restored
from p2pledger.health.fhir.spans import ExtractedResource


@dataclass(frozen=True, slots=True)
class ReducedStay(ExtractedResource):
    """A stay without its sensitive diagnoses, or a visit without its marks."""

    original: ExtractedResource = field(kw_only=True, repr=False)


def reduce_stay(stay: ExtractedResource, is_telling: Callable[[ExtractedResource], bool]) -> ExtractedResource:
    """Return a stay without what is telling. Each value is tested in an Encounter that has nothing else."""
    whole = editable(stay)
    rest = reduced(whole, lambda name, value: is_telling(edited({"resourceType": "Encounter", name: [value]})))
    return stay if rest == whole else _in_place_of(stay, edited(rest))


def is_stay(item: ExtractedResource) -> bool:
    """Return whether a record is an inpatient's or an emergency visit."""
    return item.resource_type == "Encounter" and item.derived(RecordLinks.of).is_stay


def unmarked(item: ExtractedResource) -> ExtractedResource:
    """Return a visit without its `kept_marks`, which tell that it passes on a label, and any other record as it is."""
    if item.resource_type not in VISITS or not item.derived(_has_marks):
        return item
    return _in_place_of(as_stored(item), edited({**without_marks(editable(item))}))


def _has_marks(item: ExtractedResource) -> bool:
    return without_marks(item.resource) is not item.resource


def like_reduced(item: ExtractedResource) -> ExtractedResource:
    """Return a stay in a form that cannot be told from a reduced one, and any other record as it is.

    A server that generates narratives gives one to every stay, so all lose it. It only repeats their data. They also
    lose the server's layout of the JSON.
    """
    if not is_stay(item):
        return item
    rest = {**without_marks(editable(item))}
    if isinstance(text := rest.get("text"), dict) and text.get("status") in ("generated", "extensions", "empty"):
        del rest["text"]
    return item if (new := edited(rest)).data == item.data else _in_place_of(as_stored(item), new)


def _in_place_of(stay: ExtractedResource, rest: ExtractedResource) -> ReducedStay:
    return ReducedStay(stay.index, rest.data, rest.resource, stay.full_url, stay.around, original=stay)


def as_stored(item: ExtractedResource) -> ExtractedResource:
    """Return a record as the server has it. The result must not be shown."""
    return item.original if isinstance(item, ReducedStay) else item


def with_hidden_parts(shown: ExtractedResource, sent: ExtractedResource) -> ExtractedResource:
    """Return a record's next version, with whatever its writer was not shown of the present one."""
    if not isinstance(shown, ReducedStay):
        return sent
    return edited(restored(editable(shown.original), editable(shown), editable(sent)))
