"""The names file, which maps the references and codes in a FHIR Consent to ids and handles on the chain.

Only the patient and the custodian know this mapping. The custodian writes its part with `p2pledger consent names`. The
file is JSON and contains no secrets:

    {"format": "p2pledger/names/1", "pid": "<pid>",
     "actors": {"Practitioner/7": "<did>", "Organization/1": "<id>", "Group/er": "<handle>"},
     "handles": {"label/PSY": "…", "class/allergy": "…", "record/Observation/9": ["…", "…"],
                 "author/Practitioner/7": "…", "encounter/Encounter/3": "…"}}

A record has one handle per copy, and `copies/Observation/9` is the handle that excludes future copies. The optional
"lasting" list describes the records that span several months, and the handle `lasting` is the key for the marks that
exclude future records of that kind (see `multi_month.py`). `files/DocumentReference/4` has the handles of the records
that hold that document's files. `external/files/DocumentReference/4` repeats those that only share their id with a file
that the document has on another server.
"""

import json
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from p2pledger.health.fhir.compartments import CLASSES
from p2pledger.health.fhir.identity import are_several
from p2pledger.health.fhir.origins import IN_THE_NAME_OF, UNKNOWN, is_individual_author
from p2pledger.health.fhir.pcf import NamedReference, PcfConsent
from p2pledger.health.fhir.sensitivity import FIRST, IMPLIED, SENSITIVE
from p2pledger.health.records.commitments import RecordRef, record_handle
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import Bytes16
from p2pledger.primitives.json_text import read_json
from p2pledger.records.attached_files import AttachedFiles, records_of_files
from p2pledger.records.manifest import (
    LASTING,
    Manifest,
    ManifestEntry,
    copies_name,
    copies_of,
    encounter_name,
    label_handle,
)
from p2pledger.records.multi_month import MultiMonthRecord
from p2pledger.records.version_history import Lineage
from p2pledger.wallet.keyring import Custodian

SEVERAL = "several/"
"""The prefix that marks a FHIR reference as ambiguous, because several source servers use it for different things."""
FILES, EXTERNAL = "files/", "external/"
_EVERYWHERE = re.compile(r"/[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$", re.IGNORECASE)
"""Matches a UUID, which identifies the same thing on every server."""
_FORMAT = "p2pledger/names/1"
NAMES_CHARACTERS_MAX = 64 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class Names:
    """The on-chain ids and handles for the references and codes in a consent."""

    actors: Mapping[str, bytes]
    """The did, organisation id or group handle for each FHIR reference."""
    handles: Mapping[str, bytes]
    """The handle for each key of the form `kind/name`. The kinds are label, class, record, author and encounter."""
    others: Mapping[str, tuple[bytes, ...]] = field(default_factory=dict)
    """Further handles for keys that have more than one, such as a record that was ingested several times."""
    lasting: tuple[MultiMonthRecord, ...] = ()
    """The records that span more than one month."""
    pid: bytes | None = None
    """The patient in whose chart the handles have a meaning. Files of releases up to 0.4.0 do not say."""

    def actor(self, named: NamedReference) -> bytes:
        """Return the on-chain id for an actor's FHIR reference.

        Raises Rejected(E_UNENFORCEABLE), naming the element of the Consent, if the reference is unknown.
        """
        if named.reference not in self.actors:
            raise _unnamed(named.element, named.reference)
        return self.actors[named.reference]

    def handle(self, kind: str, name: str, element: str) -> bytes:
        """Return the first handle for a label, class, record, author or encounter that a consent refers to.

        Raises Rejected(E_UNENFORCEABLE), naming the element of the Consent, if there is no such handle.
        """
        key = f"{kind}/{name}"
        if key not in self.handles:
            raise _unnamed(element, key)
        return self.handles[key]

    def every(self, kind: str, name: str, element: str) -> tuple[bytes, ...]:
        """Return all handles for a label, class, record, author or encounter. Raises like `handle`."""
        return (self.handle(kind, name, element), *self.others.get(f"{kind}/{name}", ()))

    def any_under(self, keys: Iterable[str]) -> set[bytes]:
        """Return all handles under those of these keys that exist."""
        return {one for key in keys if key in self.handles for one in (self.handles[key], *self.others.get(key, ()))}

    def labels(self, codes: Iterable[str], element: str, *, is_denied: bool) -> tuple[bytes, ...]:
        """Return the handles that a consent needs to permit or deny these labels. Raises like `handle`."""
        meant = list(codes)
        if "R" in meant:  # names files of 0.1.0 have only the first labels, each beside an R
            meant = [name for name in meant if name in FIRST or f"label/{name}" in self.handles]
        if meant and not is_denied:  # implied labels grant nothing by themselves
            meant += [name for name in IMPLIED if f"label/{name}" in self.handles]
        return tuple(sorted(self.handle("label", name, element) for name in meant))

    def dump(self) -> str:
        """Serialise this mapping from FHIR references to ids and handles as canonical JSON (the names file)."""
        actors = {name: value.hex() for name, value in sorted(self.actors.items())}
        handles: dict[str, Any] = {name: value.hex() for name, value in sorted(self.handles.items())}
        handles |= {name: [handles[name], *(one.hex() for one in more)] for name, more in self.others.items() if more}
        owner = {} if self.pid is None else {"pid": self.pid.hex()}
        document: dict[str, Any] = {"format": _FORMAT, **owner, "actors": actors, "handles": handles}
        if self.lasting:
            document["lasting"] = [one.written() for one in self.lasting]
        return json.dumps(document, indent=1) + "\n"

    @staticmethod
    def load(text: str) -> "Names":
        """Parse a names file, which maps FHIR references to on-chain ids and handles. Raises InvalidInput."""
        if len(text) > NAMES_CHARACTERS_MAX:
            raise InvalidInput(f"names file of {len(text)} characters, the limit is {NAMES_CHARACTERS_MAX}")
        parts = read_json(text, "a names file")
        if not isinstance(parts, dict) or parts.get("format") != _FORMAT:
            raise InvalidInput(f"not a names file: this version reads format {_FORMAT!r}")
        actors, handles = _handles_in(parts, "actors"), _handles_in(parts, "handles")
        for name, found in actors.items():
            if len(found) > 1:
                raise InvalidInput(f"names file: actors {name!r} lists {len(found)} readers; it must list one")
        lasting, pid = parts.get("lasting", []), parts.get("pid")
        if pid is not None and not _is_id(pid):
            raise InvalidInput("names file: pid is not 32 hexadecimal digits")
        return Names(
            {name: found[0] for name, found in actors.items()},
            {name: found[0] for name, found in handles.items()},
            {name: found[1:] for name, found in handles.items() if len(found) > 1},
            tuple(map(MultiMonthRecord.read, lasting if isinstance(lasting, list) else [lasting])),
            None if pid is None else bytes.fromhex(pid),
        )


def names_of(
    custodian: Custodian,
    pid: bytes,
    manifests: Sequence[Manifest],
    lasting: Iterable[MultiMonthRecord] = (),
    *,
    tells_reasons: bool = False,
) -> Names:
    """Build the mapping from a chart's labels, classes, records, authors and encounters to their handles.

    `lasting` is the result of `multi_month.lasting`. Set `tells_reasons` if the chain's protocol version distinguishes
    the labels that a record has only as a consequence of its other labels.
    """
    handle = partial(custodian.handle, pid)
    found = {f"label/{label}": [handle("label", label)] for label in ("R", *sorted(SENSITIVE))}
    found |= {f"label/{label}": [label_handle(custodian, pid, label)] for label in IMPLIED if tells_reasons}
    found |= {f"class/{name}": [handle("class", name)] for name in CLASSES}
    lineage = Lineage(manifests)
    for manifest in manifests:
        for entry in manifest.entries:
            if entry.fhir_id is not None:
                record = f"record/{entry.resource_type}/{entry.fhir_id}"
                first = lineage.first(manifest.ref(entry.index))  # all versions share the first one's handle
                handles = found.setdefault(record, [])
                handles += {record_handle(first.batch_id, first.index)} - {*handles}
                found[copies_of(entry)] = [handle("author", copies_of(entry))]
    entries = [entry for manifest in manifests for entry in manifest.entries]
    for kind, named in (("encounter", _encounters(entries)), ("author", _authors(entries))):
        found |= {f"{kind}/{name}": [handle(kind, one) for one in meant] for name, meant in named.items()}
    found |= {SEVERAL + name: found[name] for name in _of_several_servers(manifests) & found.keys()}
    found[LASTING] = [handle("author", LASTING)]
    others = {name: tuple(more) for name, (_, *more) in found.items() if more}
    return Names({}, {name: first for name, (first, *_) in found.items()}, others, tuple(lasting), pid)


def with_files(names: Names, custodian: Custodian, manifests: Sequence[Manifest], files: AttachedFiles) -> Names:
    """Add the handles of each record's files, so that a consent that names the record covers its content too."""
    lineage, holding = Lineage(manifests), records_of_files(manifests)
    found = defaultdict[str, set[bytes]](set)
    sources = {manifest.batch_id: manifest.sources for manifest in manifests}
    for manifest in manifests:
        for entry in manifest.entries:
            if entry.fhir_id is None or (links := files.get(manifest.ref(entry.index))) is None:
                continue
            key = f"{FILES}{entry.resource_type}/{entry.fhir_id}"
            for file in links.ids:
                found[copies_name(key)].add(custodian.handle(manifest.pid, "author", copies_name(f"Binary/{file}")))
                for held in holding.get(file, ()):
                    first = lineage.first(held)
                    found[key].add(handle := record_handle(first.batch_id, first.index))
                    if links.means_another(file, sources[held.batch_id].get(held.index, "")):
                        found[EXTERNAL + key].add(handle)
    listed = {name: sorted(handles) for name, handles in found.items() if handles}
    others = {name: tuple(more) for name, (_, *more) in listed.items() if more}
    handles = {name: first for name, (first, *_) in listed.items()}
    return replace(names, handles={**names.handles, **handles}, others={**names.others, **others})


def data_of(read: PcfConsent) -> list[NamedReference]:
    """Return the records, authors and encounters that a consent names, in its scope or in an exception."""
    return [datum for provision in (read.whole, *read.exceptions) for datum in provision.data]


def upstream_ref(copies: bytes) -> RecordRef:
    """Return the name of a record on a FHIR server in access requests, given the handle of all its copies."""
    return RecordRef(Bytes16(copies), 0)


def with_upstream(names: Names, custodian: Custodian, pid: bytes, references: Iterable[str]) -> Names:
    """Add handles for resources on the custodian's FHIR server, each given as `Type/id`.

    A handle is derived from the reference alone, so nothing here checks that the resource exists.
    """
    handle, added = partial(custodian.handle, pid), dict[str, bytes]()
    for reference in references:
        added[copies_name(reference)] = copies = handle("author", copies_name(reference))
        ref = upstream_ref(copies)
        added[f"record/{reference}"] = record_handle(ref.batch_id, ref.index)
        if reference.startswith("Encounter/"):
            added[f"encounter/{reference}"] = handle("encounter", reference)
        if is_individual_author(reference):
            added[f"author/{reference}"] = handle("author", reference)
        if reference.startswith("Organization/"):
            added[f"author/{IN_THE_NAME_OF}{reference}"] = handle("author", IN_THE_NAME_OF + reference)
    handles, others = {**added, **names.handles}, dict(names.others)
    for key, one in added.items():
        if one != handles[key] and one not in others.get(key, ()):  # The vault has a copy of this record too.
            others[key] = (*others.get(key, ()), one)
    return replace(names, handles=handles, others=others)


def _of_several_servers(manifests: Iterable[Manifest]) -> set[str]:
    """Return the names of records, authors and encounters whose id is used by more than one source server."""
    servers = defaultdict[str, set[str]](set)
    for manifest in manifests:
        sources = manifest.sources
        for entry in manifest.entries:
            named = [f"author/{author}" for author in entry.authors]
            named += [f"record/{entry.resource_type}/{entry.fhir_id}", f"encounter/Encounter/{entry.encounter}"]
            for name in named:
                servers[name].add(sources.get(entry.index, ""))
    return {name for name, some in servers.items() if are_several(some) and not _EVERYWHERE.search(name)}


def _encounters(entries: Iterable[ManifestEntry]) -> dict[str, list[str]]:
    """Map each distinguishable encounter to itself and to its sub-encounters that were ingested after their records."""
    named, part_of = {encounter_name(UNKNOWN)}, dict[str, str]()
    for entry in entries:
        if entry.encounter is not None:
            named.add(encounter_name(entry.encounter))
            if entry.resource_type == "Encounter" and entry.resource_id not in (None, entry.encounter):
                part_of[encounter_name(str(entry.resource_id))] = encounter_name(entry.encounter)
    found = {name: [name] for name in sorted(named - part_of.keys())}
    for ward in sorted(named & part_of.keys()):
        whole, seen = ward, set[str]()
        while whole in part_of and whole not in seen:
            seen.add(whole)
            whole = part_of[whole]
        found[whole if whole in found else encounter_name(UNKNOWN)].append(ward)
    return found


def _authors(entries: Iterable[ManifestEntry]) -> dict[str, list[str]]:
    """Map the names of all authors, and of those on whose behalf they wrote, to the names that they cover."""
    named, unclear = {UNKNOWN}, set[str]()
    for entry in entries:
        if entry.encounter is None:  # release 0.1.0 did not look up the person behind a role
            unclear |= {author for author in entry.authors if not is_individual_author(author)}
        for author in entry.authors:
            named |= {author, author.removeprefix(IN_THE_NAME_OF)}
    named |= {IN_THE_NAME_OF + author for author in named if author.startswith("Organization/")}
    return {name: [name] for name in named} | {UNKNOWN: [UNKNOWN, *sorted(unclear)]}


def _handles_in(parts: Mapping[str, Any], name: str) -> dict[str, tuple[bytes, ...]]:
    values = parts.get(name)
    if not isinstance(values, dict):
        raise InvalidInput(f"names file: {name} is not an object")
    found = {key: value if isinstance(value, list) else [value] for key, value in values.items()}
    for key, some in found.items():
        if not some or not all(map(_is_id, some)):
            raise InvalidInput(f"names file: {name} {key!r} is not 32 hexadecimal digits")
    return {key: tuple(map(bytes.fromhex, some)) for key, some in found.items()}


def _is_id(value: object) -> bool:
    return isinstance(value, str) and re.fullmatch(r"[0-9a-f]{32}", value) is not None


def _unnamed(element: str, name: str) -> Rejected:
    return unenforceable(element, f"the names file does not say what {name} is on the chain")


def unenforceable(element: str, why: str) -> Rejected:
    """Return the error for a consent element that the chain cannot enforce."""
    return Rejected(Code.E_UNENFORCEABLE, f"{element}: {why}")
