"""Keep what tells one patient from another: name, date of birth, and which identifiers are record numbers.

Names and dates never join two records. They keep two apart, and let a clerk compare them.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from unicodedata import normalize

from msgspec.structs import replace

from p2pledger.custodian.patients.index import Identifier
from p2pledger.custodian.patients.name_search import search_words, unspaced_name
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.records.wire.enrolment_wire import NAME_MAX

TABLE, BY_NAME = "names and births", "patients by name and birth"
SYSTEMS = "systems of record numbers"
BY_FAMILY = "patients by family name and birth"
"""The pids for each date of birth and word of a family name. An entry stays when the name changes."""
NAMESAKES_MAX = 64
_NO_NUMBER = re.compile(r"0*|UNK|UNKNOWN|NONE|NULL|NA")
_FILLER = re.compile(r"(.)\1{3,}|0?123456789?0?|987654321")


def is_placeholder(value: str, *, is_record_number: bool = False) -> bool:
    """Return whether a value stands for no identifier, like 999999999. A hospital's own numbers can look like that."""
    bare = re.sub(r"[\W_]", "", value).upper()
    return bool(_NO_NUMBER.fullmatch(bare) or (not is_record_number and _FILLER.fullmatch(bare)))


def differing_systems(ours: Iterable[Identifier], theirs: Iterable[Identifier]) -> set[str]:
    """Return the systems, without a trailing slash, in which both records have identifiers but share none."""
    first, second = (
        {(system.removesuffix("/"), value) for system, value in some if not is_placeholder(value)}
        for some in (ours, theirs)
    )
    return (dict(first).keys() & dict(second).keys()) - dict(first & second).keys()


class Demographics(Record, frozen=True):
    """A patient's name and date of birth. Each is empty if it is unknown."""

    name: str = ""
    born: str = ""
    """In ISO 8601, perhaps without the day or the month."""

    @staticmethod
    def of(name: str, born: str) -> "Demographics":
        """Return the values without control characters, and with the name cut to its limit."""
        printable = "".join(one if one.isprintable() else " " for one in name[:NAME_MAX])
        return Demographics(" ".join(printable.split()), born if re.fullmatch(r"\d{4}(-\d\d){0,2}", born) else "")

    @property
    def words(self) -> frozenset[str]:
        """The parts of the name, without case and accents."""
        return frozenset(re.findall(r"\w+", re.sub("[\u0300-\u036f]", "", normalize("NFKD", self.name).casefold())))

    def is_somebody_else(self, other: "Demographics") -> bool:
        """Return whether both the name and the birth differ. A wedding or a correction changes only one."""
        return self.is_named_otherwise(other) and self.is_born_otherwise(other)

    def is_alike(self, other: "Demographics") -> bool:
        """Return whether both state a name and a date of birth, and agree in them."""
        is_stated = all((self.words, other.words, self.born))
        return is_stated and self.born == other.born and not self.is_named_otherwise(other)

    def is_named_otherwise(self, other: "Demographics") -> bool:
        """Return whether each name has a part that the other lacks."""
        return not (self.words <= other.words or other.words <= self.words)

    def is_born_otherwise(self, other: "Demographics") -> bool:
        """Return whether the dates of birth differ, as far as both are known."""
        return not (self.born.startswith(other.born) or other.born.startswith(self.born))

    def updated(self, newer: "Demographics") -> "Demographics":
        """Return the newer values, and the present ones where there are none."""
        return Demographics(newer.name or self.name, newer.born or self.born)


@dataclass(frozen=True, slots=True)
class PatientRecord:
    """A patient as an admission message or a clerk names them."""

    identifiers: Sequence[Identifier]
    person: Demographics = field(default_factory=Demographics)
    record_systems: frozenset[str] = frozenset()
    """The systems of the hospital's own record numbers. Any other identifier may be shared by several people."""
    withdrawn: frozenset[str] = frozenset()
    """The systems in which the patient no longer has an identifier."""
    is_correction: bool = False
    """Whether these identifiers replace the earlier ones of their systems."""
    withdrawn_details: frozenset[str] = frozenset()
    """The fields of `Demographics` whose earlier values a correction takes back."""
    national_systems: frozenset[str] = frozenset()
    """The other systems in `adt.systems`, without a trailing slash. A person has the same number in all her records."""

    @property
    def numbers(self) -> list[Identifier]:
        """The record numbers among the identifiers."""
        return [one for one in self.identifiers if one[0] in self.record_systems]


@dataclass(frozen=True, slots=True)
class DetailRows:
    """The patients' details, inside one database transaction."""

    rows: Rows

    def of(self, pid: bytes) -> Demographics:
        """Return what is known about a patient."""
        data = self.rows.get(TABLE, pid)
        return Demographics() if data is None else decode(Demographics, data, ROW_BYTES_MAX)

    def read_ahead(self, people: Mapping[bytes, Demographics]) -> None:
        """Fetch what `update` reads for these patients at once, for later calls in the same transaction."""
        self.rows.get_many(TABLE, people)
        self.rows.get_many(BY_NAME, map(_key, people.values()))
        self.rows.get_many(BY_FAMILY, (key for one in people.values() for key in _family_keys(one)))

    def are_current(self, pid: bytes, person: Demographics) -> bool:
        """Return whether `update` would change nothing."""
        return (known := self.of(pid)).updated(person) == known

    def update(self, pid: bytes, person: Demographics) -> bytes | None:
        """Store new details, and return another patient who has the same name and date of birth, if there is one."""
        if self.are_current(pid, person):
            return None
        person = self.of(pid).updated(person)
        self.rows.put(TABLE, {pid: encode(person)})
        if not person.words or len(person.born) < len("2000-01-01"):
            return None
        self._index_name(pid, person)
        other = self.rows.get(BY_NAME, _key(person))
        if other is not None and other != pid and _key(self.of(other)) == _key(person):
            return other
        self.rows.put(BY_NAME, {_key(person): pid})
        return None

    def named(self, wanted: Demographics) -> tuple[list[bytes], bool]:
        """Return the patients who were born on this day and have all these names, and whether that is all of them."""
        words = search_words(wanted.name)
        listed = [self._namesakes(encode((wanted.born, word))) for word in sorted(words)]
        known = {pid: self.of(pid) for pids in listed for pid in pids}
        found = [pid for pid, one in known.items() if one.born == wanted.born and words <= _search_words(one)]
        return found, all(len(pids) < NAMESAKES_MAX for pids in listed)

    def index_names(self, pids: Sequence[bytes]) -> None:
        """Let `named` find patients whose details an earlier release has stored."""
        people = {pid: self.of(pid) for pid in self.rows.get_many(TABLE, pids)}
        self.rows.get_many(BY_FAMILY, (key for one in people.values() for key in _family_keys(one)))
        for pid, person in people.items():
            self._index_name(pid, person)

    def _index_name(self, pid: bytes, person: Demographics) -> None:
        for key in _family_keys(person):
            if pid not in (pids := self._namesakes(key)):
                self.rows.put(BY_FAMILY, {key: encode((*pids, pid)[-NAMESAKES_MAX:])})

    def _namesakes(self, key: bytes) -> tuple[bytes, ...]:
        data = self.rows.get(BY_FAMILY, key)
        return () if data is None else decode(tuple[bytes, ...], data, ROW_BYTES_MAX)

    def withdraw(self, pid: bytes, fields: frozenset[str]) -> None:
        """Drop some of a patient's details."""
        if fields:
            self.rows.put(TABLE, {pid: encode(replace(self.of(pid), **dict.fromkeys(fields, "")))})

    def forget(self, pid: bytes) -> None:
        """Drop a patient's details, until the next message or Patient resource brings them again."""
        self.rows.delete(TABLE, [pid])

    def record_systems(self) -> frozenset[str]:
        """Return the systems of the record numbers that admission messages bring, without a trailing slash."""
        data = self.rows.get(SYSTEMS, b"")
        return frozenset(() if data is None else decode(tuple[str, ...], data, ROW_BYTES_MAX))

    def note_record_systems(self, systems: frozenset[str]) -> None:
        """Replace `record_systems`, unless none are given."""
        bare = {one.removesuffix("/") for one in systems}
        if bare and bare != self.record_systems():
            self.rows.put(SYSTEMS, {b"": encode(tuple(sorted(bare)))})


def _search_words(person: Demographics) -> frozenset[str]:
    return search_words(person.name) | _family_words(person)


def _family_words(person: Demographics) -> frozenset[str]:
    family, _, given = person.name.partition(",")
    return search_words(f"{family} {unspaced_name(family, given)}")


def _family_keys(person: Demographics) -> list[bytes]:
    words = _family_words(person) if len(person.born) == len("2000-01-01") else ()
    return [encode((person.born, word)) for word in sorted(words)]


def _key(person: Demographics) -> bytes:
    return encode((person.born, *sorted(person.words)))
