"""A hospital's FHIR server, which keeps every version, and can fail, leave records out, mix up patients, or be slow."""

import base64
import json
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from typing import Any
from urllib.parse import parse_qsl, unquote, urlencode

import trio

from tests.privacy.harness.machine import now_s
from tests.privacy.harness.resources import Resource
from tests.privacy.harness.web import Request, Response
from tests.privacy.oracle.calls import Garbled
from tests.privacy.oracle.queries import Mishap
from tests.privacy.oracle.resource_types import DATE_ELEMENTS, PATIENT_ELEMENTS
from tests.privacy.oracle.transcript import Effect

_REFERENCES = {
    "List.item": "entry.item",
    "based-on": "basedOn",
    "derived-from": "derivedFrom",
    "has-member": "hasMember",
    "part-of": "partOf",
    "reason-reference": "reasonReference",
    "medication": "medicationReference",
    "evidence-detail": "evidence.detail",
    "related": "context.related",
    "media": "media.link",
    "link": "link.other",
    "DocumentReference.encounter": "context.encounter",
    "DocumentReference.location": "content.attachment.url",
    "Claim.encounter": "item.encounter",
} | {name: name for name in ("encounter", "result", "focus", "specimen", "target", "performer", "location")}
_REFERENCES |= {name: name for name in ("appointment", "requester", "author", "recorder", "practitioner", "device")}
_TOKENS = {"code": "code.coding", "category": "category.coding", "type": "type.coding", "identifier": "identifier"}
_LOOKED_UP = ("DiagnosticReport", "Condition", "Encounter", "Medication")
_REVERSE = ("result", "has-member", "derived-from", "encounter", "based-on", "specimen", "location")
_SLOW_S = 120.0
"""Longer than any request waits."""


class UpstreamServer:
    def __init__(self, base: str, types: Sequence[str]) -> None:
        self.base, self._types = base, types
        self.versions: dict[str, list[Resource]] = {}
        """By `Type/id`, the oldest first."""
        self._changed_s: dict[str, float] = {}
        self.outage: str | None = None
        self.manner: str | None = None
        self.held: trio.Event | None = None
        """While this is there and not set, whoever asks for anything but a Patient has to wait."""
        self.held_type, self.page = "", 3
        self._mishap: Mishap | None = None
        self._effects: list[Effect] = []
        self._garbled: Garbled | None = None

    @contextmanager
    def watching(self, reply: Garbled | None) -> Iterator[list[Effect]]:
        """Collect what is written in this block, and keep it."""
        self._garbled, self._effects = reply, []
        yield self._effects
        self._garbled, self._effects = None, []

    @contextmanager
    def trial(self, mishap: Mishap | None) -> Iterator[list[Effect]]:
        """Collect what is written in this block, and then undo it."""
        before = {name: [*versions] for name, versions in self.versions.items()}
        self._mishap, self._effects = mishap, []
        yield self._effects
        self._mishap, self._effects, self.versions = None, [], before

    def put(self, resource: Resource) -> None:
        """Store a version, in place of any that has the same number."""
        versions = self.versions.setdefault(f"{resource['resourceType']}/{resource['id']}", [])
        versions[int(resource["meta"]["versionId"]) - 1 :] = [resource]
        self._changed_s[resource["id"]] = now_s()

    async def answer(self, request: Request) -> Response:
        path, _, query = request.target.removeprefix("/fhir").partition("?")
        parts = [unquote(one) for one in path.split("/") if one]
        if parts == ["metadata"]:
            served = {"mode": "server", "interaction": [{"code": "transaction"}]}
            rest = [served | {"resource": [*map(_served, self._types)]} if self._types else served]
            return Response.of({"resourceType": "CapabilityStatement", "rest": rest})
        if self.held is not None and parts[:1] != ["Patient"] and self.held_type in ("", *parts[:1]):
            await self.held.wait()
        if self.manner and self.outage in parts[:1]:
            return await self._fail_in_manner(parts)
        if self.outage == "searches by reference" and any(x.partition(":")[0] in _REVERSE for x, _ in parse_qsl(query)):
            return self._error(500)
        has_failed = self.outage == "later pages" and request.method == "GET" and "_offset=" in query
        has_failed |= self.outage == "lookups" and bool(parts) and parts[0] in _LOOKED_UP
        if has_failed or self.outage in ("upstream", *parts[:1]):
            return self._error(500)
        if request.method == "DELETE":
            if self._is_referred_to("/".join(parts)):
                return self._error(409)
            self._note("/".join(parts), None, request.headers.get("if-match"))
            return Response.of(self._outcome("informational"))
        if request.method != "GET":
            return self._write_or_fail(json.loads(request.body), request.headers.get("if-match"))
        if len(parts) == 1:
            return self._search(parts[0], parse_qsl(query))
        versions = self.versions.get("/".join(parts[:2]), [])
        if parts[2:] == ["_history"] and versions:
            return self._bundle("history", versions[::-1], path, parse_qsl(query))
        found = [one for one in versions if parts[3:] in ([], [one["meta"]["versionId"]])]
        return Response.of(found[-1]) if found else self._error(404)

    async def _fail_in_manner(self, parts: Sequence[str]) -> Response:
        if self.manner == "slowly":
            await trio.sleep(_SLOW_S)
        elif versions := self.versions.get("/".join(parts)):
            return Response.of(versions[-1])
        return self._error(404 if self.manner == "with 404" else 500)

    def _outcome(self, code: str) -> Resource:
        """Return a message that quotes every record, as a server's own messages may."""
        markers = re.findall(r"MARK\w+KRAM", str([one[-1].get("text") for one in self.versions.values()]))
        issue = {"severity": "warning", "code": code, "diagnostics": " ".join(markers)}
        return {"resourceType": "OperationOutcome", "issue": [issue]}

    def _error(self, status: int) -> Response:
        return Response.of(self._outcome("exception"), status)

    def _write_or_fail(self, sent: Resource, match: str | None) -> Response:
        if reply := self._garbled:
            if reply.stores:
                self._write(sent, match)
            if reply.status is None:
                raise trio.BrokenResourceError
            return Response(reply.status, reply.body.encode(), {"location": reply.location} if reply.location else {})
        if self._mishap == "sends a sign-in page":
            return Response(200, b"<html>Sign in</html>")
        if self._mishap in ("only queues", "reports an error with 200"):
            severity, status = ("information", 202) if self._mishap == "only queues" else ("error", 200)
            return Response.of({"resourceType": "OperationOutcome", "issue": [{"severity": severity}]}, status)
        if self._mishap == "refuses the last entry" and "entry" in sent:
            reply = json.loads(self._write(sent | {"entry": sent["entry"][:-1]}, match).body)
            return Response.of(reply | {"entry": [*reply["entry"], {"response": {"status": "422"}}]})
        if self._mishap not in (None, "fails after storing"):
            return self._error(500 if self._mishap == "fails" else 422)
        response = self._write(sent, match)
        return self._error(500) if self._mishap else response

    def _write(self, sent: Resource, match: str | None) -> Response:
        if sent["resourceType"] != "Bundle":
            done = self._stored(sent, match)
            body = json.dumps(self._outcome("informational")).encode()
            return Response(int(done["status"]), body, {"location": done["location"], "etag": done["etag"]})
        if any("resource" not in one and self._is_referred_to(one["request"]["url"]) for one in sent["entry"]):
            return self._error(409)
        text = json.dumps(sent["entry"])
        for entry in (one for one in sent["entry"] if one.get("fullUrl", "").startswith("urn:")):
            text = text.replace(entry["fullUrl"], f"{entry['resource']['resourceType']}/{_id_of(entry['resource'])}")
        sent = sent | {"entry": json.loads(text)}
        entries = [{"response": self._carried_out(one)} for one in sent["entry"]]
        return Response.of({"resourceType": "Bundle", "type": "transaction-response", "entry": entries})

    def _carried_out(self, entry: Resource) -> dict[str, str]:
        if "resource" in entry:
            return self._stored(entry["resource"], entry["request"].get("ifMatch"))
        self._note(entry["request"]["url"], None, entry["request"].get("ifMatch"))
        return {"status": "204"}

    def _note(self, name: str, resource: Resource | None, match: str | None) -> None:
        is_blind = name in self.versions and match != f'W/"{len(self.versions[name])}"'
        self._effects.append(Effect(name, resource, is_blind))

    def _is_referred_to(self, name: str) -> bool:
        """Like HAPI, refuse to delete such a record. Any other is kept too, as if it had been restored at once."""
        return any(f'{name}"' in json.dumps(versions[-1]) for versions in self.versions.values())

    def _stored(self, sent: Resource, match: str | None) -> dict[str, str]:
        """Store the next version."""
        identifier = _id_of(sent)
        name = f"{sent['resourceType']}/{identifier}"
        self._note(name, sent, match)
        version = len(self.versions.get(name, ())) + 1
        meta = {name: value for name, value in sent.get("meta", {}).items() if name != "lastUpdated"}
        self.put(sent | {"id": identifier, "meta": meta | {"versionId": str(version)}})
        location = f"{self.base}/{name}/_history/{version}"
        return {"status": "201" if version == 1 else "200", "location": location, "etag": f'W/"{version}"'}

    def _search(self, kind: str, parameters: list[tuple[str, str]]) -> Response:
        found = [versions[-1] for versions in self.versions.values() if versions[-1]["resourceType"] == kind]
        try:
            for name, value in parameters:
                if name == "_sort":
                    found.sort(key=lambda one: [*_at(one, DATE_ELEMENTS[kind])], reverse=value.startswith("-"))
                elif (name, value) == ("_revinclude", "Patient:link"):
                    every = (one[-1] for name, one in self.versions.items() if name.startswith("Patient/"))
                    ids = [f"Patient/{one['id']}" for one in found]
                    found += [one for one in every if any(self._matches(one, "link", each) for each in ids)]
                elif (kind, name) == ("Binary", "_summary"):
                    found = [{key: each for key, each in one.items() if key != "data"} for one in found]
                elif name not in ("_count", "_offset", "_summary"):
                    found = [one for one in found if self._matches_any(one, name, value)]
        except KeyError:
            return self._error(400)
        return self._bundle("searchset", found, f"/{kind}", parameters)

    def _matches_any(self, resource: Resource, name: str, values: str) -> bool:
        plain = name.partition(":")[0]
        element = _REFERENCES.get(f"{resource['resourceType']}.{plain}") or _REFERENCES.get(plain)
        if element and not any(_at(resource, element)):
            return False  # A lookup tries hundreds of values on each result of a long chart.
        return any(self._matches(resource, name, one) for one in values.split(","))

    def _matches(self, resource: Resource, name: str, value: str) -> bool:
        """Evaluate one search parameter. Raises KeyError for one that this server does not have."""
        kind = resource["resourceType"]
        if name.removesuffix(":Patient") in ("patient", "subject", "member", "actor"):
            named = (one.get("reference", "") for one in _at(resource, PATIENT_ELEMENTS[kind]))
            wanted = f"/Patient/{value.removeprefix('Patient/')}"
            return self.outage == "wrong patient" or any(f"/{one}".endswith(wanted) for one in named)
        if name in ("_id", "status"):
            return resource.get(name.lstrip("_")) == value
        if name == "_lastUpdated" and kind == "Patient":
            return self._changed_s[resource["id"]] >= datetime.fromisoformat(value.removeprefix("ge")).timestamp()
        if name == "family":
            return value in _at(resource, "name.family")
        if name == "date":
            day, dates = value[2:], _at(resource, DATE_ELEMENTS[kind])
            return any({"ge": one >= day, "le": one[: len(day)] <= day}[value[:2]] for one in dates)
        if (kind, name) == ("DocumentReference", "location"):
            return value in _at(resource, "content.attachment.url")
        if name in _TOKENS:
            return any(_is_token(one, value) for one in _at(resource, _TOKENS[name]))
        name, _, modifier = name.partition(":")
        element = _REFERENCES.get(f"{kind}.{name}") or _REFERENCES.get(name)
        if element is None and re.fullmatch(r"[A-Z]\w+/[\w.-]+", value):
            return False  # `_revinclude=*` tries every reference, also those that no generated record has.
        references = _at(resource, element or _REFERENCES[name])
        if modifier == "identifier":
            return any(_is_token(one.get("identifier", {}), value) for one in references)
        return any(re.search(f"(^|/){re.escape(value)}($|/_history)", one.get("reference", "")) for one in references)

    def _bundle(self, kind: str, found: list[Resource], path: str, parameters: list[tuple[str, str]]) -> Response:
        start, is_cut = int(dict(parameters).get("_offset", 0)), self.outage == "incomplete" and path != "/Patient"
        found = found[:-1] if is_cut else found
        bundle: Resource = {"resourceType": "Bundle", "type": kind, "total": len(found)}
        if start + self.page < len(found):
            following = [*(one for one in parameters if one[0] != "_offset"), ("_offset", str(start + self.page))]
            bundle["link"] = [{"relation": "next", "url": f"{self.base}{path}?{urlencode(following)}"}]
        entries = [
            {"fullUrl": f"{self.base}/{one['resourceType']}/{one['id']}", "resource": one}
            for one in found[start : start + self.page]
        ]
        entries += [{"resource": self._outcome("incomplete"), "search": {"mode": "outcome"}}] if is_cut else []
        return Response.of(bundle | {"entry": entries} if entries else bundle)


def _id_of(sent: Resource) -> str:
    """A new record gets the id that goes with its number or its marker, which the oracle expects."""
    if sent["resourceType"] == "Binary":
        return re.findall(rb"MARK(REC\d+X)", base64.b64decode(sent["data"]))[0].decode().lower()
    return sent.get("id") or sent["identifier"][0]["value"].replace("num", "rec")


def _served(kind: str) -> Resource:
    return {"type": kind} | ({"searchRevInclude": ["Patient:link"]} if kind == "Patient" else {})


def _is_token(found: Resource, wanted: str) -> bool:
    system, bar, code = wanted.rpartition("|")
    return found.get("code", found.get("value")) == code and (not bar or found.get("system") == system)


def _at(value: Any, path: str) -> Iterator[Any]:
    if isinstance(value, list):
        for one in value:
            yield from _at(one, path)
    elif not path:
        yield value
    elif isinstance(value, dict):
        step, _, rest = path.partition(".")
        yield from _at(value.get(step.removesuffix("[]"), []), rest)
