"""Read CDISC ODM 1.3 (typed or untyped) and ODM 2.0, with one row for each item group.

The reader does not pick out the elements that it knows. It commits to all of them, including vendor extensions, except
for a short list of export stamps. Besides the values, a row has this context:

    path        the enclosing elements with their attributes (study, subject, event, form, repeat keys), each with a
                hash of its other content (site, audit record, signature, annotations)
    content     everything inside the group: items, units, null flags, audit records, queries
    metadata    a hash of everything outside the participants' data: definitions, units, code lists, users, sites,
                reference data
    transaction the row's place among the participant's rows, in a transactional file, where their order matters

A subject, event or form that contains no group also gets a row, so that a removal is committed too. The file is read
twice, because the metadata hash and the audit records that typed items refer to are known only at its end.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from hashlib import sha256
from typing import Any

from p2pledger.applications.trials.design import canonical
from p2pledger.applications.trials.exports.entry import ExportEntry, fingerprint, numbered
from p2pledger.applications.trials.exports.participants import find_column
from p2pledger.applications.trials.exports.xml_stream import Subtree, XmlElement, subtrees
from p2pledger.primitives.errors import InvalidInput

_RECORD_LISTS = ("AuditRecords", "Signatures", "Annotations")
_RECORD_REFERENCES = ("AuditRecordID", "SignatureID", "AnnotationID")
"""A typed item cannot have children, so it uses these attributes to refer to entries of the lists above."""
_WRAPPERS = frozenset({"ClinicalData", "ReferenceData", *_RECORD_LISTS})
_CONTAINERS = frozenset({"SubjectData", "StudyEventData", "FormData", "ItemGroupData"})
_TEXT_VALUES = frozenset({"ItemDataString", "ItemDataAny", "Value"})
"""Elements in which text that is only white space is a value, rather than indentation."""

_EXPORT_STAMPS = frozenset(
    {"FileOID", "CreationDateTime", "AsOfDateTime", "SourceSystemVersion", "Granularity", "ID", "Id"}
    | {"{http://www.w3.org/2001/XMLSchema-instance}schemaLocation"}
)
"""Attributes of the root that differ between two exports of the same data, and are therefore not committed."""
_FILE_SIGNATURE = "{http://www.w3.org/2000/09/xmldsig#}Signature"
"""It signs the export stamps too, so it is not committed either. The signatures of investigators are."""
_REDCAP_VERSION = re.compile(r"(Metadata\..*)_\d{4}-\d\d-\d\d_\d{4}")
"""REDCap appends the time of the export to the OID of the metadata version."""


def read_odm(
    pieces: Callable[[], Iterable[str | bytes]], source: str, participant: str | None
) -> Iterator[ExportEntry]:
    """Yield the rows of an ODM file. `pieces` reads the file from its start. Raises InvalidInput.

    `participant` names the item that identifies the participant in groups outside any SubjectData, as in Dataset-XML.
    """
    reader = _OdmReader(source, participant)
    reader.scan(subtrees(pieces(), source, _WRAPPERS))
    for ancestors, element in subtrees(pieces(), source, _WRAPPERS):
        if _is_participant_data(ancestors, element):
            yield from reader.entries(ancestors, element)


class _OdmReader:
    """Turns subtrees into rows, once `scan` has seen the whole file."""

    def __init__(self, source: str, participant: str | None) -> None:
        self._source, self._participant = source, participant
        self._metadata = ""
        self._records: dict[str, str] = {}
        """The hash of each audit record, signature and annotation that can be referred to, by its ID."""
        self._is_transactional = self._is_redcap = False
        self._subjects = Counter[str]()
        self._transactions = Counter[str | None]()

    def scan(self, document: Iterable[Subtree]) -> None:
        """Hash everything outside the participants' data. Raise InvalidInput if the file has no such data."""
        metadata, referenced, has_data = sha256(), set[str](), False
        for ancestors, element in document:
            root = ancestors[0] if ancestors else element
            self._is_transactional = root.attributes.get("FileType") == "Transactional"
            self._is_redcap = root.attributes.get("SourceSystem") == "REDCap"
            if _is_participant_data(ancestors, element):
                for one in _walk(element):
                    has_data = has_data or _is_item(one) or one.attributes.get("TransactionType") == "Remove"
                    referenced.update(one.attributes[name] for name in _RECORD_REFERENCES if name in one.attributes)
            elif ancestors and ancestors[-1].name in _RECORD_LISTS and "ID" in element.attributes:
                if element.attributes["ID"] in self._records:
                    raise InvalidInput(f"{self._where(element)}: this ID is already used by another element")
                self._records[element.attributes["ID"]] = fingerprint(self._tree(element))
            elif not _is_packaging(element):
                self._require_no_subjects(element)
                metadata.update(canonical([[self._tag(one) for one in ancestors], self._tree(element)]))
        if not has_data:
            raise InvalidInput(f"{self._source} has no rows: there is no ItemData in ClinicalData; export it with data")
        unreferenced = sorted(hashed for name, hashed in self._records.items() if name not in referenced)
        self._metadata = fingerprint([metadata.hexdigest(), unreferenced])

    def entries(self, ancestors: tuple[XmlElement, ...], element: XmlElement) -> Iterator[ExportEntry]:
        """Yield the rows of a SubjectData element, or of an item group outside any SubjectData."""
        owner = element.attributes.get("SubjectKey") if element.name == "SubjectData" else self._owner_of(element)
        path = [self._tag(one) for one in ancestors[1:]]
        yield from self._entries(element, owner, [*path, self._step(element, self._subjects, [owner, path])])

    def _entries(self, element: XmlElement, owner: str | None, path: list[list[Any]]) -> Iterator[ExportEntry]:
        """Yield the rows of a subject, event, form or item group, which is the last step of `path`."""
        nested = [one for one in element.children if one.name in _CONTAINERS]
        items = [one for one in element.children if _is_item(one)]
        if any(one.name == "SubjectData" for one in nested):
            raise InvalidInput(f"{self._where(element)}: SubjectData must be a direct child of ClinicalData")
        # The order of different items means nothing, so they are sorted. The sort keeps repeats of one item in order.
        content = [self._tree(one) for one in sorted(items, key=self._item_oid)]
        content += self._content(element, lambda one: one.name not in _CONTAINERS and not _is_item(one))
        if items or not nested:
            context: dict[str, Any] = {"path": path, "content": content, "metadata": self._metadata}
            if self._is_transactional:
                self._transactions[owner] += 1
                context["transaction"] = self._transactions[owner]
            yield ExportEntry(self._where(element), owner, self._fields(element, path, items), context)
        if nested and content:
            path = [*path[:-1], [*path[-1], fingerprint(content)]]
        siblings = Counter[str]()
        for child in nested:
            yield from self._entries(child, owner, [*path, self._step(child, siblings)])

    def _step(self, element: XmlElement, siblings: Counter[str], scope: object = None) -> list[Any]:
        """Return an element's name and attributes, and count it among its siblings that have the same ones.

        Rows are looked up in a cut regardless of their order. Without the count, two repeats that lack repeat keys
        could swap places unnoticed.
        """
        tag = self._tag(element)
        key = fingerprint([scope, tag])
        siblings[key] += 1
        return [*tag, siblings[key]]

    def _fields(self, group: XmlElement, path: list[list[Any]], items: list[XmlElement]) -> dict[str, str | None]:
        """Return a row's values by item OID, together with its event and form."""
        attributes = {step[0]: step[1] for step in path}
        event, form = attributes.get("StudyEventData", {}), attributes.get("FormData", {})
        fields = [
            ("StudyEventOID", event.get("StudyEventOID")),
            ("StudyEventRepeatKey", event.get("StudyEventRepeatKey")),
            ("FormOID", form.get("FormOID")),
            *((self._item_oid(item), value) for item in items for value in _values(item)),
        ]
        names = numbered((name for name, _ in fields), self._where(group))
        return {name: value for name, (_, value) in zip(names, fields, strict=True)}

    def _owner_of(self, group: XmlElement) -> str | None:
        """Return the participant of a dataset row, from an item with an OID such as IT.DM.USUBJID."""
        items = [one for one in group.children if _is_item(one)]
        oids = [self._item_oid(one) for one in items]
        index = find_column(oids, self._participant)
        if index is None:
            index = find_column([oid.rpartition(".")[2] for oid in oids], self._participant)
        if index is None:
            raise InvalidInput(
                f"{self._where(group)}: this item group is outside any SubjectData and has no USUBJID item; "
                "pass the OID of the item that identifies the participant with --participant"
            )
        return _values(items[index])[0]

    def _tree(self, element: XmlElement) -> list[Any]:
        """Return an element as JSON: its name, its attributes, and then its content."""
        return [*self._tag(element), *self._content(element, lambda _: True)]

    def _content(self, element: XmlElement, is_wanted: Callable[[XmlElement], bool]) -> list[Any]:
        return [
            part if isinstance(part, str) else self._tree(part)
            for part in element.content
            if (part.strip() or element.name in _TEXT_VALUES if isinstance(part, str) else is_wanted(part))
        ]

    def _tag(self, element: XmlElement) -> list[Any]:
        """Return an element's name and attributes, without export stamps and with hashes of what it refers to."""
        attributes: dict[str, Any] = dict(element.attributes)
        if element.name == "ODM":
            attributes = {name: value for name, value in attributes.items() if name not in _EXPORT_STAMPS}
        for name, value in element.attributes.items():
            if name in _RECORD_REFERENCES:
                attributes[name] = [value, self._records.get(value)]
            elif self._is_redcap and name.endswith("OID") and name in attributes:
                attributes[name] = stamped[1] if (stamped := _REDCAP_VERSION.fullmatch(value)) else value
        return [element.name, attributes]

    def _item_oid(self, item: XmlElement) -> str:
        if not item.attributes.get("ItemOID"):
            raise InvalidInput(f"{self._where(item)}: this item has no ItemOID")
        return item.attributes["ItemOID"]

    def _require_no_subjects(self, element: XmlElement) -> None:
        for one in _walk(element):
            if one.name == "SubjectData":
                raise InvalidInput(f"{self._where(one)}: SubjectData must be a direct child of ClinicalData")

    def _where(self, element: XmlElement) -> str:
        return f"{self._source}, line {element.line}"


def _is_participant_data(ancestors: tuple[XmlElement, ...], element: XmlElement) -> bool:
    return bool(ancestors) and ancestors[-1].name == "ClinicalData" and element.name in ("SubjectData", "ItemGroupData")


def _is_packaging(element: XmlElement) -> bool:
    """Check if an element adds nothing to what is committed through its children.

    Some systems repeat ClinicalData for every participant. The metadata hash must not depend on how often they do.
    """
    if element.name not in _WRAPPERS:
        return element.name == _FILE_SIGNATURE
    return not element.content and (element.name == "ClinicalData" or not element.attributes)


def _is_item(element: XmlElement) -> bool:
    return element.name.startswith("ItemData")  # Typed items are ItemDataString, ItemDataInteger and so on.


def _values(item: XmlElement) -> list[str | None]:
    """Return an item's values from its Value children (ODM 2.0), its Value attribute, or its text (typed items)."""
    if values := [one.text for one in item.children if one.name == "Value"]:
        return [*values]
    if "Value" in item.attributes:
        return [item.attributes["Value"]]
    is_null = item.attributes.get("IsNull") == "Yes" or item.name == "ItemData"
    return [None if is_null and not item.text.strip() else item.text]


def _walk(element: XmlElement) -> Iterator[XmlElement]:
    pending = [element]
    while pending:
        yield (current := pending.pop())
        pending += current.children
