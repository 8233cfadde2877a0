"""The names file: what the references and words of a consent stand for on the chain.

Only patient and custodian know. The custodian writes its part down with `p2pledger consent names`; it is JSON without
secrets:

    {"format": "p2pledger/names/1",
     "actors": {"Practitioner/7": "<did>", "Organization/1": "<id>", "Group/er": "<handle>"},
     "handles": {"label/PSY": "…", "class/allergy": "…", "record/Observation/9": ["…", "…"],
                 "author/Practitioner/7": "…", "encounter/Encounter/3": "…"}}

A record has a handle for each copy; `copies/Observation/9` is what later ones are excluded by. "lasting" lists those
that lasted longer than the month in which they began (`lasting`), with the handles that say what they are; the handle
`lasting` is the key of the marks by which later ones are excluded.
"""

import json
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from p2pledger.fhir.compartments import CLASSES
from p2pledger.fhir.identity import are_several
from p2pledger.fhir.origins import IN_THE_NAME_OF, UNKNOWN, is_somebody
from p2pledger.fhir.pcf import NamedReference
from p2pledger.fhir.sensitivity import FIRST, IMPLIED, SENSITIVE
from p2pledger.health.records.commitments import record_handle
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.json_text import read_json
from p2pledger.records.manifest import LASTING, Manifest, ManifestEntry, copies_of, encounter_name, label_handle
from p2pledger.records.multi_month import Lasting
from p2pledger.records.version_history import Lineage
from p2pledger.wallet.keyring import Custodian

SEVERAL = "several/"
"""Before a name that each of several servers gives to something else: nobody can tell which a FHIR reference means."""
_EVERYWHERE = re.compile(r"/[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$", re.IGNORECASE)
"""An id that means the same everywhere, for nobody draws it twice."""
_FORMAT = "p2pledger/names/1"
NAMES_CHARACTERS_MAX = 64 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class Names:
    """What references and words of a consent stand for on the chain."""

    actors: Mapping[str, bytes]
    """FHIR reference to a did, an organisation's id or a group's handle."""
    handles: Mapping[str, bytes]
    """`kind/name` to a handle; kinds are label, class, record, author and encounter."""
    others: Mapping[str, tuple[bytes, ...]] = field(default_factory=dict)
    """Further handles of a name, such as those of a record that has been taken in several times."""
    lasting: tuple[Lasting, ...] = ()
    """Records that lasted longer than a month."""

    def actor(self, named: NamedReference) -> bytes:
        """Raises Rejected(E_UNENFORCEABLE) naming the element."""
        if named.reference not in self.actors:
            raise _unnamed(named.element, named.reference)
        return self.actors[named.reference]

    def handle(self, kind: str, name: str, element: str) -> bytes:
        """Raises Rejected(E_UNENFORCEABLE) naming the element."""
        key = f"{kind}/{name}"
        if key not in self.handles:
            raise _unnamed(element, key)
        return self.handles[key]

    def every(self, kind: str, name: str, element: str) -> tuple[bytes, ...]:
        """All handles of a name; raises as `handle` does."""
        return (self.handle(kind, name, element), *self.others.get(f"{kind}/{name}", ()))

    def labels(self, codes: Iterable[str], element: str, *, is_denied: bool) -> tuple[bytes, ...]:
        """The handles by which a consent permits or denies these labels; raises as `handle` does."""
        meant = list(codes)
        if "R" in meant:  # names files of 0.1.0 have only the first labels, each beside an R
            meant = [name for name in meant if name in FIRST or f"label/{name}" in self.handles]
        if meant and not is_denied:  # which open nothing by themselves
            meant += [name for name in IMPLIED if f"label/{name}" in self.handles]
        return tuple(sorted(self.handle("label", name, element) for name in meant))

    def dump(self) -> str:
        """The names file, always spelled the same."""
        actors = {name: value.hex() for name, value in sorted(self.actors.items())}
        handles: dict[str, Any] = {name: value.hex() for name, value in sorted(self.handles.items())}
        handles |= {name: [handles[name], *(one.hex() for one in more)] for name, more in self.others.items() if more}
        document: dict[str, Any] = {"format": _FORMAT, "actors": actors, "handles": handles}
        if self.lasting:
            document["lasting"] = [one.written() for one in self.lasting]
        return json.dumps(document, indent=1) + "\n"

    @staticmethod
    def load(text: str) -> "Names":
        """The names in a file; raises InvalidInput naming what is wrong."""
        if len(text) > NAMES_CHARACTERS_MAX:
            raise InvalidInput(f"names file of {len(text)} characters, the limit is {NAMES_CHARACTERS_MAX}")
        parts = read_json(text, "a names file")
        if not isinstance(parts, dict) or parts.get("format") != _FORMAT:
            raise InvalidInput(f"not a names file: this version reads format {_FORMAT!r}")
        actors, handles = _handles_in(parts, "actors"), _handles_in(parts, "handles")
        for name, found in actors.items():
            if len(found) > 1:
                raise InvalidInput(f"names file: actors {name!r} is {len(found)} readers, and a name stands for one")
        lasting = parts.get("lasting", [])
        return Names(
            {name: found[0] for name, found in actors.items()},
            {name: found[0] for name, found in handles.items()},
            {name: found[1:] for name, found in handles.items() if len(found) > 1},
            tuple(map(Lasting.read, lasting if isinstance(lasting, list) else [lasting])),
        )


def names_of(
    custodian: Custodian,
    pid: bytes,
    manifests: Sequence[Manifest],
    lasting: Iterable[Lasting] = (),
    *,
    tells_reasons: bool = False,
) -> Names:
    """What a custodian can say about a patient's chart: labels and classes, records, authors and encounters.

    `lasting` are its records that lasted longer than a month, as the function of that name finds them. `tells_reasons`:
    the chain's rules know labels that a record has only because of its others.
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
                first = lineage.first(manifest.ref(entry.index))  # all versions go by its handle
                handles = found.setdefault(record, [])
                handles += {record_handle(first.batch_id, first.index)} - {*handles}
                found[copies_of(entry)] = [handle("author", copies_of(entry))]
    entries = [entry for manifest in manifests for entry in manifest.entries]
    for kind, named in (("encounter", _encounters(entries)), ("author", _authors(entries))):
        found |= {f"{kind}/{name}": [handle(kind, one) for one in meant] for name, meant in named.items()}
    found |= {SEVERAL + name: found[name] for name in _of_several_servers(manifests) & found.keys()}
    found[LASTING] = [handle("author", LASTING)]
    others = {name: tuple(more) for name, (_, *more) in found.items() if more}
    return Names({}, {name: first for name, (first, *_) in found.items()}, others, tuple(lasting))


def _of_several_servers(manifests: Iterable[Manifest]) -> set[str]:
    """Records, authors and encounters that are not one: another server has the same id."""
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
    """Those that can be told apart, each with the wards of it of which some records were taken in before the ward."""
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
    """All of them, and in whose name they wrote."""
    named, unclear = {UNKNOWN}, set[str]()
    for entry in entries:
        if entry.encounter is None:  # release 0.1.0 has not looked for the person behind a role
            unclear |= {author for author in entry.authors if not is_somebody(author)}
        for author in entry.authors:
            named |= {author, author.removeprefix(IN_THE_NAME_OF)}
    named |= {IN_THE_NAME_OF + author for author in named if author.startswith("Organization/")}
    return {name: [name] for name in named} | {UNKNOWN: [UNKNOWN, *sorted(unclear)]}


def _handles_in(parts: Mapping[str, Any], name: str) -> dict[str, tuple[bytes, ...]]:
    values = parts.get(name)
    if not isinstance(values, dict):
        raise InvalidInput(f"names file: {name} is no object")
    found = {key: value if isinstance(value, list) else [value] for key, value in values.items()}
    for key, some in found.items():
        if not some or not all(isinstance(one, str) and re.fullmatch(r"[0-9a-f]{32}", one) for one in some):
            raise InvalidInput(f"names file: {name} {key!r} is not 32 hexadecimal digits")
    return {key: tuple(map(bytes.fromhex, some)) for key, some in found.items()}


def _unnamed(element: str, name: str) -> Rejected:
    return unenforceable(element, f"the names file does not say what {name} is on the chain")


def unenforceable(element: str, why: str) -> Rejected:
    """That the chain cannot enforce an element of a consent."""
    return Rejected(Code.E_UNENFORCEABLE, f"{element}: {why}")
