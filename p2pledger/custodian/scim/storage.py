"""Connect the SCIM library to the custodian's database. The library speaks the protocol, and this module stores."""

import json
import time
import uuid
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any
from unicodedata import normalize

import structlog
from msgspec.structs import replace
from scim2_models import (
    InvalidValueException,
    Meta,
    NotFoundException,
    PreconditionFailedException,
    Resource,
    ResourceType,
    ResponseParameters,
    ScimFilter,
    SearchRequest,
    UniquenessException,
)
from scim2_models.path import CompareOperator, Comparison, LogicalExpr, LogicalOperator
from scim2_server.service import ScimService
from scim2_server.storage import ScimStorage, SearchPage

from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.staff.list_scim import read_user
from p2pledger.custodian.staff.pushed import (
    DOCUMENTS,
    Entry,
    PushedChanges,
    PushedGroup,
    PushedStaff,
    PushedStore,
    PushedUser,
)

_FORMER_NAMES_MAX = 32

log = structlog.get_logger()


class DatabaseStorage(ScimStorage):
    """Stores users and groups. Its calls block, and raise StoreError or one of the library's SCIMExceptions."""

    def __init__(self, tables: Tables, service: ScimService) -> None:
        self._tables, self._service, self._store = tables, service, PushedStore()

    def get(
        self,
        resource_type: ResourceType,
        resource_id: str,
        *,
        response_parameters: ResponseParameters[Any] | None = None,
    ) -> Resource[Any]:
        document = _of_type(resource_type, self._tables.get(DOCUMENTS, resource_id.encode()))
        return self._service.get_model(resource_type).model_validate(_needed(document, response_parameters))

    def search(
        self, resource_types: list[ResourceType], search_request: SearchRequest[Any], *, position: Any = None
    ) -> SearchPage:
        """Return a page in the order of creation, so that a new user does not shift the pages before it."""
        types, wanted = {str(one.name): one for one in resource_types}, search_request.filter
        entries = self._store.current(self._tables).entries
        listed = sorted((entries[key].created_ms, key) for key in _candidates(entries, wanted))
        keys = [key for _, key in listed if _type_name(entries[key]) in types]
        if wanted is not None:
            keys = [str(one.id) for one in self._loaded(keys, types) if wanted.match(one)]
        start = search_request.start_index_0 or 0
        page = keys[start : None if search_request.count is None else start + search_request.count]
        return SearchPage(len(keys), [*self._loaded(page, types, search_request)])

    def _loaded(
        self, keys: Sequence[str], types: dict[str, ResourceType], parameters: ResponseParameters[Any] | None = None
    ) -> Iterator[Resource[Any]]:
        for key in keys:
            if (stored := self._tables.get(DOCUMENTS, key.encode())) is not None:  # It may just have been deleted.
                document = _needed(json.loads(stored), parameters)
                yield self._service.get_model(types[document["meta"]["resourceType"]]).model_validate(document)

    def create(self, resource_type: ResourceType, resource: Resource[Any]) -> Resource[Any]:
        made = resource.model_copy(update={"id": str(uuid.uuid4())})
        with self._store.changing(self._tables) as changes:
            return _write(changes, resource_type, made, None)

    def update(
        self, resource_type: ResourceType, resource: Resource[Any], *, expected_version: str | None = None
    ) -> Resource[Any]:
        with self._store.changing(self._tables) as changes:
            _require_version(_of_type(resource_type, changes.document(str(resource.id))), expected_version)
            return _write(changes, resource_type, resource, changes.before.entries[str(resource.id)])

    def delete(self, resource_type: ResourceType, resource_id: str, *, expected_version: str | None = None) -> None:
        with self._store.changing(self._tables) as changes:
            _require_version(_of_type(resource_type, changes.document(resource_id)), expected_version)
            left = None
            if (earlier := changes.before.users.get(resource_id)) is not None:
                user = replace(earlier.user, display_name="", is_active=False, roles=())
                left = replace(earlier, user=user, is_deleted=True)
                log.info("scim_user_deactivated", id=resource_id)
            changes.put(resource_id, left, None)
            for key, group in changes.before.groups.items():
                if resource_id in group.members and key != resource_id:
                    _remove_member(changes, key, group, resource_id)

    def deactivate(self, resource_id: str) -> None:
        """Deactivate a user, if there is one with this id."""
        if resource_id in self._store.current(self._tables).users:
            kind = self._service.get_resource_type("User")
            self.update(kind, self.get(kind, resource_id).model_copy(update={"active": False}))


def _of_type(resource_type: ResourceType, stored: bytes | None) -> dict[str, Any]:
    document: dict[str, Any] = {} if stored is None else json.loads(stored)
    if stored is None or document["meta"]["resourceType"] != resource_type.name:
        raise NotFoundException(detail=f"There is no {resource_type.name} with this id.")
    return document


def _needed(document: dict[str, Any], parameters: ResponseParameters[Any] | None) -> dict[str, Any]:
    """Leave out a group's members if the response does, because a ward can have thousands."""
    excluded = () if parameters is None else parameters.excluded_attributes or ()
    is_excluded = any(str(one).lower() == "members" for one in excluded)
    return {name: value for name, value in document.items() if name != "members" or not is_excluded}


def _require_version(document: dict[str, Any], expected: str | None) -> None:
    if expected not in (None, document["meta"]["version"]):
        raise PreconditionFailedException


def _type_name(entry: Entry) -> str | None:
    return "Group" if isinstance(entry, PushedGroup) else None if entry.is_deleted else "User"


def _candidates(entries: Mapping[str, Entry], wanted: ScimFilter[Any] | None) -> list[str]:
    """Return the ids of all resources that a filter could match. Providers look each user up before they push it."""
    tests = [] if wanted is None else [wanted.ast]
    for test in tests:
        if isinstance(test, LogicalExpr) and test.op == LogicalOperator.and_:
            tests += test.terms
        elif isinstance(test, Comparison) and test.op == CompareOperator.eq and isinstance(test.value, str):
            attribute, value = str(test.attr_path).lower(), _folded(test.value)
            if attribute in ("id", "username", "externalid", "displayname"):
                return [key for key, one in entries.items() if value in map(_folded, (key, *_names(one)))]
    return [*entries]


def _names(entry: Entry) -> tuple[str, ...]:
    if isinstance(entry, PushedGroup):
        return entry.display_name, entry.external_id
    return entry.user.user_name, entry.user.external_id, entry.user.display_name


def _folded(name: str) -> str:
    return name.lower() if name.isascii() else normalize("NFKC", name).casefold()


def _write(changes: PushedChanges, kind: ResourceType, resource: Resource[Any], earlier: Entry | None) -> Resource[Any]:
    """Store a new version of a resource, and return it."""
    created_ms = time.time_ns() // 1_000_000 if earlier is None else earlier.created_ms
    created, now = datetime.fromtimestamp(created_ms / 1000, UTC), datetime.now(UTC)
    meta = Meta(resource_type=kind.name, created=created, last_modified=now, version=_new_version())
    update: dict[str, Any] = {"meta": meta}
    if kind.name == "User":
        update["password"] = None  # Okta sends one even if nobody wants it.
    stored, key = resource.model_copy(update=update), str(resource.id)
    document = stored.model_dump()
    entry = _user(document, created_ms, earlier) if kind.name == "User" else _group(document, created_ms)
    _require_unique(changes.before, key, entry)
    changes.put(key, entry, json.dumps(document).encode())
    if (
        isinstance(entry, PushedUser)
        and isinstance(earlier, PushedUser)
        and earlier.user.is_active > entry.user.is_active
    ):
        log.info("scim_user_deactivated", id=key)
    return stored


def _user(document: dict[str, Any], created_ms: int, earlier: Entry | None) -> PushedUser:
    entry = PushedUser(created_ms, read_user(document))
    if not entry.user.user_name.strip():
        raise InvalidValueException(detail="A user needs a userName.")
    if not isinstance(earlier, PushedUser):
        return entry
    if document.get("active") is None:  # Only a yes brings somebody back.
        entry = replace(entry, user=replace(entry.user, is_active=earlier.user.is_active))
    former = [
        name for name in dict.fromkeys((*earlier.former_names, *sorted(earlier.names))) if name not in entry.names
    ]
    return replace(entry, former_names=tuple(former[-_FORMER_NAMES_MAX:]))


def _group(document: dict[str, Any], created_ms: int) -> PushedGroup:
    members = dict.fromkeys(one["value"] for one in document.get("members") or () if one.get("value"))
    return PushedGroup(created_ms, document.get("displayName") or "", document.get("externalId") or "", tuple(members))


def _require_unique(known: PushedStaff, key: str, entry: Entry) -> None:
    """Refuse a second user or group of one name. Roles are given to groups by name, so a namesake would get them."""
    kind, name = _type_name(entry), _folded(_names(entry)[0])
    for other, one in known.entries.items():
        if other != key and _type_name(one) == kind and _folded(_names(one)[0]) == name:
            raise UniquenessException(detail=f"Another {kind} has this name.")


def _remove_member(changes: PushedChanges, key: str, group: PushedGroup, member: str) -> None:
    document = json.loads(changes.document(key) or b"")
    document["members"] = [one for one in document["members"] if one.get("value") != member]
    document["meta"] |= {"version": _new_version(), "lastModified": datetime.now(UTC).isoformat()}
    changes.put(key, _group(document, group.created_ms), json.dumps(document).encode())


def _new_version() -> str:
    return f'W/"{uuid.uuid4().hex}"'
