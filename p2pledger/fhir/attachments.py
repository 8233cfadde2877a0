"""Find the files that a record points to. `file_contents` examines what is in them."""

from p2pledger.fhir.resources import local_id, objects_in
from p2pledger.fhir.spans import Resource

REPORTS = frozenset({"DocumentReference", "DiagnosticReport", "Media"})
"""The types that usually have files."""
WITH_FILES = REPORTS | {
    *("BodyStructure", "Claim", "ClaimResponse", "Communication", "CommunicationRequest", "DocumentManifest"),
    *("ExplanationOfBenefit", "Patient", "Person", "QuestionnaireResponse", "RelatedPerson", "Task"),
}
"""The chart types that R4 gives an element for files."""


def file_addresses(resource: Resource) -> list[str]:
    """Return the URLs in a record that name a Binary, on any server, or an entry of the record's Bundle."""
    urls = (one["url"] for one, _ in objects_in(resource) if isinstance(one.get("url"), str))
    return [*dict.fromkeys(one for one in urls if one.startswith(("Binary/", "urn:uuid:")) or "/Binary/" in one)]


def file_id(address: str) -> str:
    """Return the id in one of these URLs."""
    return local_id(address.partition("?")[0])


def whole_file_id(part: str) -> str:
    """Return the id of the large file that a part in a vault belongs to."""
    return part.rpartition(".")[0]
