"""Evaluate a gateway's search on the vault's records, so that keys are released only for the page that is shown.

Whether a record matches tells something about its content. So a record is searched only if it lies in an access that
the chain has logged and still allows, and if `ChartLists` would list it for that reader now.
"""

import json
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from threading import Lock
from typing import TypeAlias, TypeVar
from weakref import WeakValueDictionary

import msgspec
import trio
from cachetools import TTLCache

from p2pledger.custodian.access_log.scopes import AccessScopes
from p2pledger.custodian.reads.chart_lists import ChartLists, ListedKind
from p2pledger.custodian.reads.external_readers import ReaderDirectory
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.fhir.search.definitions import PARAMETERS
from p2pledger.health.fhir.search.latest import codes_of, latest_of_each, time_of
from p2pledger.health.fhir.search.matching import RecordSearch, can_evaluate
from p2pledger.health.fhir.search.ranking import Ranking
from p2pledger.health.fhir.spans import Resource
from p2pledger.health.key_release.scope_check import check_declared
from p2pledger.health.records.commitments import FHIR_JSON, RecordLeaf, RecordRef, scope_commit
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.records.manifest import Manifest, ManifestEntry
from p2pledger.records.vault import Vault
from p2pledger.records.wire.custodian_wire import ListAllowed, ShowAccess
from p2pledger.records.wire.privacy_wire import AccessScope
from p2pledger.records.wire.search_wire import FilterRecords, MatchesReply, RecordFilter

T = TypeVar("T")
_Elements: TypeAlias = Mapping[str, bytes]
"""The JSON of those of a record's top-level elements that search parameters look at."""
_REMEMBERED_S = 900
_REMEMBERED_BYTES_MAX, _RECORD_BYTES = 128 * 1024 * 1024, 600
"""A record counts as its elements that no other record shares, and this much for its place in the cache."""
_BLANK = bytes(32)
_MEMBERS = msgspec.json.Decoder(dict[str, msgspec.Raw])


class SearchableElements:
    """Decrypts records, and keeps their searchable elements in memory for a while. It is thread-safe."""

    def __init__(self, vault: Vault) -> None:
        self._vault, self._lock = vault, Lock()
        self._known: TTLCache[RecordRef, tuple[_Elements, int]] = TTLCache(
            _REMEMBERED_BYTES_MAX, _REMEMBERED_S, getsizeof=lambda one: one[1]
        )

    def of(self, refs: Sequence[RecordRef], names: Collection[str]) -> dict[RecordRef, _Elements]:
        """Return the elements of each intact FHIR record, with at least those named. Blocks, and raises StoreError."""
        with self._lock, self._known.timer:
            found = {ref: known[0] for ref in refs if (known := self._known.get(ref)) is not None}
        missing, shared = defaultdict[bytes, set[int]](set), dict[bytes, bytes]()
        for ref in {*refs} - found.keys():
            missing[ref.batch_id].add(ref.index)
        for batch_id, indices in missing.items():
            manifest = self._vault.manifest(batch_id)
            for entry in manifest.entries:
                if entry.index in indices and (elements := self._decrypt(manifest, entry, shared)) is not None:
                    found[manifest.ref(entry.index)] = {name: one for name, one in elements.items() if name in names}
        return found

    async def forget_old(self) -> None:
        """Drop what has expired, so that nothing of an erased record stays in the memory of an idle service."""
        with self._lock:
            self._known.expire()

    def _decrypt(self, manifest: Manifest, entry: ManifestEntry, shared: dict[bytes, bytes]) -> _Elements | None:
        if entry.media_type != FHIR_JSON:
            return None
        try:
            members = _MEMBERS.decode(self._vault.open_entry(manifest, entry))
        except Rejected, msgspec.DecodeError:  # A fetch finds a replica's copy, or reports the damage.
            return None
        elements, size = dict[str, bytes](), _RECORD_BYTES
        for name in filter(members.__contains__, _searchable(entry.resource_type)):
            data = bytes(members[name])
            size += 0 if data in shared else len(data)
            elements[name] = shared.setdefault(data, data) if len(data) < _RECORD_BYTES else data
        with self._lock:
            self._known[manifest.ref(entry.index)] = elements, size
        return elements


@dataclass(frozen=True, slots=True)
class RecordFilters:
    """The handler for `FilterRecords`."""

    readers: ReaderDirectory
    lists: ChartLists
    scopes: AccessScopes
    elements: SearchableElements
    _turns: WeakValueDictionary[bytes, trio.Lock] = field(default_factory=WeakValueDictionary)
    """The searches of one chart take turns, so that an opening decrypts each record once."""

    async def answer(self, reader: AccountKey, request: FilterRecords) -> MatchesReply:
        """Return the matches. Raises Rejected, Unavailable, StoreError, or InvalidInput for an unsupported search."""
        async with self._turns.setdefault(request.pid + request.search.resource_type.encode(), trio.Lock()):
            allowed = await self._allowed(reader, request)
            await self.scopes.keep(request.access_id, AccessScope(request.salt, request.scope))
            return await trio.to_thread.run_sync(self._search, request, allowed)

    async def _allowed(self, reader: AccountKey, request: FilterRecords) -> list[RecordRef]:
        """Return the wanted records that may be searched. The reader chose the scope, so that alone proves nothing."""
        found = await self.readers.access(ShowAccess(request.access_id, reader))
        if found.code != Code.OK or (access := found.request) is None:
            raise Rejected(Code(found.code), f"access {request.access_id.hex()} does not allow searching records now")
        is_its_scope = scope_commit(request.salt, request.scope) == access.scope_commit
        is_its_scope &= (request.pid, len(request.scope)) == (access.pid, access.n_records)
        if not is_its_scope or not {*request.wanted} <= {*request.scope}:
            raise Rejected(Code.E_SCOPE, f"the {len(request.wanted)} records must be in the access's scope")
        question = ListAllowed(Bytes16(access.organisation), request.pid, access.purpose)
        colleague = request.colleague
        is_cosigned = colleague is not None and await self.readers.has_cosigned(colleague, request.access_id)
        listed = await self.lists.by_ref(reader, question, colleague if is_cosigned else None)
        kind = request.search.resource_type
        wanted = {ref: one for ref in request.wanted if (one := listed.get(ref)) and one.resource_type == kind}
        return _declared(access, wanted)

    def _search(self, request: FilterRecords, allowed: Sequence[RecordRef]) -> MatchesReply:
        search, kind = request.search, request.search.resource_type
        tests = [(name, RecordSearch.of(kind, [(name, value)]).filters) for name, value in search.filters]
        ranking = Ranking.of(kind, search.sort)
        if ranking is None or not all(some for _, some in tests) or (search.latest and kind != "Observation"):
            raise InvalidInput("a vault cannot order records in this way")
        records = self.elements.of(allowed, _elements_for(kind, _parameters_in(search)))

        def of_record(compute: Callable[[Resource], T], *parameters: str) -> Callable[[RecordRef], T]:
            return _once_for_equal_elements(compute, _elements_for(kind, parameters), records)

        found = [ref for ref in allowed if ref in records]
        for name, (test,) in tests:
            found = [*filter(of_record(test, name), found)]
        if search.latest:
            found = latest_of_each(found, search.latest, of_record(codes_of, "code"), of_record(time_of, "date"))
        rank = of_record(ranking.rank, *search.sort.split(",")) if search.sort else lambda _: ()
        unsearched = tuple(ref for ref in request.wanted if ref not in records)
        return MatchesReply(tuple((ref, rank(ref)) for ref in found), unsearched)


def _declared(access: AccessRequest, records: Mapping[RecordRef, ListedKind]) -> list[RecordRef]:
    """Return the records that lie within what an access has declared, by the test that precedes a key's release."""

    def is_declared(ref: RecordRef, one: ListedKind) -> bool:
        handles = one.compartments, one.class_handle, one.labels, one.authors, one.encounter
        leaf = RecordLeaf(ref.index, _BLANK, None, _BLANK, access.organisation, one.month, *handles)
        return check_declared(access, ref, leaf) is Code.OK

    if access.records:
        return [ref for ref, one in records.items() if is_declared(ref, one)]
    samples = {one: ref for ref, one in records.items()}
    kinds = {one for one, ref in samples.items() if is_declared(ref, one)}
    return [ref for ref, one in records.items() if one in kinds]


def _once_for_equal_elements(
    compute: Callable[[Resource], T], names: Sequence[str], records: Mapping[RecordRef, _Elements]
) -> Callable[[RecordRef], T]:
    """Apply a function to some of a record's elements. A long chart has few different codes, categories and dates."""

    @cache
    def of_values(*values: bytes | None) -> T:
        return compute({name: json.loads(one) for name, one in zip(names, values, strict=True) if one is not None})

    return lambda ref: of_values(*map(records[ref].get, names))


def _parameters_in(search: RecordFilter) -> list[str]:
    sort_keys = search.sort.split(",") if search.sort else []
    return [*(name for name, _ in search.filters), *sort_keys, *(("code", "date") if search.latest else ())]


def _elements_for(kind: str, parameters: Iterable[str]) -> list[str]:
    """Return the top-level elements that these parameters look at. A name may have a modifier, or a sort's minus."""
    used = (PARAMETERS[kind][name.partition(":")[0].removeprefix("-")] for name in parameters)
    return sorted({path.partition(".")[0] for one in used for path in one.paths})


@cache
def _searchable(kind: str) -> list[str]:
    return _elements_for(kind, (name for name, one in PARAMETERS.get(kind, {}).items() if can_evaluate(one)))
