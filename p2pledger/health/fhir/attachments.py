"""Find the files that a record points to. `file_contents` examines what is in them."""

from dataclasses import dataclass

from p2pledger.health.fhir.identity import is_another, is_server
from p2pledger.health.fhir.resources import local_id, objects_in, server_of
from p2pledger.health.fhir.spans import Resource

REPORTS = frozenset({"DocumentReference", "DiagnosticReport", "Media"})
"""The types that usually have files."""
WITH_FILES = REPORTS | {
    *("BodyStructure", "Claim", "ClaimResponse", "Communication", "CommunicationRequest", "DocumentManifest"),
    *("ExplanationOfBenefit", "Patient", "Person", "QuestionnaireResponse", "RelatedPerson", "Task"),
}
"""The chart types that R4 gives an element for files."""


@dataclass(frozen=True, slots=True)
class FileLinks:
    """The links from one record to files.

    Two servers can give different files the same id, but one server can also have two addresses. So whatever restricts
    a file goes by `ids`, and whatever opens one must also ask `means_another`.
    """

    addresses: tuple[str, ...]
    source: str
    """The server that the record came from, as in `identity.source_of`."""

    @staticmethod
    def of(resource: Resource, source: str) -> "FileLinks":
        """Collect the links in a record."""
        return FileLinks(tuple(file_addresses(resource)), source)

    @property
    def ids(self) -> frozenset[str]:
        """The ids of the files, on whichever server."""
        return frozenset(map(file_id, self.addresses))

    def means_another(self, file: str, source: str) -> bool:
        """Return whether the record links to this id, but only on other servers than the `source` of the file."""
        own = next(filter(is_server, (source, self.source)), "")
        named = [server_of(one.partition("?")[0]) or self.source for one in self.addresses if file_id(one) == file]
        return bool(named) and all(is_server(one) and is_another(one, [own]) for one in named)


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
