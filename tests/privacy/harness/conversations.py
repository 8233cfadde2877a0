"""Turn each query into HTTP requests, and follow its page links, export files and the like."""

import json
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import assert_never
from urllib.parse import urlencode

import trio

from tests.privacy.harness import addresses, resources
from tests.privacy.harness.calls import Calls
from tests.privacy.harness.client import CONDITIONS, Client
from tests.privacy.harness.installation import Installation
from tests.privacy.harness.trials import trial, with_vault_version
from tests.privacy.harness.vault_ways import open_chart
from tests.privacy.harness.web import Request, Response
from tests.privacy.oracle import queries
from tests.privacy.oracle.consents import Consent
from tests.privacy.oracle.records import OURS, THEIRS, Record
from tests.privacy.oracle.state import State
from tests.privacy.oracle.steps import Ask
from tests.privacy.oracle.transcript import Effect

_POLLS_S = (0.01, 0.2, 0.5, 1, 2, 4, 8)


@dataclass
class Bookmarks:
    """The URLs that earlier conversations have left for later ones."""

    of_queries: dict[queries.Query, str] = field(default_factory=dict)
    """The next page of a search, or the status of an export."""
    files: dict[str, list[str]] = field(default_factory=dict)
    """By the URL of their export's status."""
    subscription: str = f"Subscription/{'0' * 32}"
    calls: Calls | None = None


class Conversation:
    def __init__(self, installation: Installation, client: Client, ask: Ask, bookmarks: Bookmarks) -> None:
        self._installation, self._client, self._ask, self._bookmarks = installation, client, ask, bookmarks
        self._send = client.send
        self.written: Record | None = None
        self.effects: tuple[Effect, ...] = ()
        self.entries: list[tuple[queries.Query, Record | None, State]] = []
        """For each write of a transaction, what it has stored, and the state after that."""

    async def hold(self) -> None:
        query = self._ask.query
        match query:
            case queries.Search():
                await self._pages(query, await self._search(query))
            case queries.Everything(patient, types, shape):
                parameters = [*[("_type", ",".join(types))] * bool(types), *shape]
                await self._pages(
                    query, await self._operation(query.method, f"Patient/{patient}/$everything", parameters)
                )
            case queries.Around(name, what, method):
                await self._follow(await self._operation(method, f"{self._served_as(name)}/{what}", []))
            case queries.Docref(patient, "GET"):
                await self._get("DocumentReference/$docref", [("patient", patient)])
            case queries.Docref(patient):
                await self._send("POST", "DocumentReference/$docref", _parameters("valueId", [patient]))
            case queries.NextPage(of):
                await self._follow(await self._send("GET", self._bookmarks.of_queries[of]))
            case queries.Read(name, meta_by=str(method)):
                await self._operation(method, f"{self._served_as(name)}/$meta", [])
            case queries.Read():
                await self._read(query)
            case queries.History(name, shape):
                await self._follow(await self._get(f"{self._served_as(name)}/_history", shape))
            case queries.Summary(patient):
                await self._get(f"Patient/{patient}/$summary")
            case queries.Pix(patient):
                await self._get("Patient/$ihe-pix", [("sourceIdentifier", f"{resources.CHART_NUMBERS}|{patient}")])
            case queries.Export():
                await self._export(query)
            case queries.Download(of):
                await self._download(self._bookmarks.of_queries[of])
            case queries.Create() | queries.Update():
                await self._write(query)
            case queries.Message():
                await self._deliver(query)
            case queries.Call():
                self.effects = await self._bookmarks.calls.make(query, self._client)
            case queries.Transaction(writes):
                await self._transact(writes)
            case queries.Open(patient, way):
                self._client.note(Request(way, patient), await open_chart(self._installation, self._ask.caller, query))
            case queries.Ledger("$accounting", patient):
                await self._get(f"Patient/{patient}/$accounting")
            case queries.Ledger(what, patient):
                await self._follow(await self._get(what, [("patient", patient), ("_count", "200")]))
            case queries.ReadConsent(number):
                made = (one.consent_ids.get(number) for one in self._installation.patients.values())
                await self._get(f"Consent/{next(filter(None, made), bytes(16)).hex()}")
            case queries.Propose(patient):
                await self._propose(patient)
            case queries.Subscribe():
                await self._subscribe(query)
            case queries.Subscriptions(method, deletes):
                await self._send(method, "Subscription" if method == "GET" else "Subscription/_search")
                await self._send("DELETE" if deletes else "GET", self._bookmarks.subscription)
            case queries.Plain(method, path):
                await self._send(method, path, None if method in ("GET", "DELETE") else {})
            case _:
                assert_never(query)

    # Reading

    async def _get(self, path: str, parameters: object = (), headers: dict[str, str] | None = None) -> Response:
        return await self._send("GET", f"{path}?{urlencode(parameters)}".rstrip("?"), None, headers)

    async def _operation(self, method: str, path: str, arguments: list[tuple[str, str]]) -> Response:
        if method == "GET":
            return await self._get(path, arguments)
        named = [{"name": name, "valueString": value} for name, value in arguments]
        return await self._send(method, path, {"resourceType": "Parameters"} | ({"parameter": named} if named else {}))

    def _served_as(self, name: str) -> str:
        """Return the `Type/id` under which our gateway serves a record."""
        installation, (kind, identifier) = self._installation, name.split("/")
        is_theirs = installation.sites.get(name) == THEIRS and installation.settings.mode in ("merged", "mixed")
        return f"{kind}/{f'at-{THEIRS}.' * is_theirs}{installation.vault_ids.get(identifier, identifier)}"

    async def _search(self, search: queries.Search) -> Response:
        parameters = [self._filter(search.type, name, value) for name, value in search.filters]
        if search.patient and search.names_patient_by == "id":
            parameters.append(("_id" if search.type == "Patient" else "patient", search.patient))
        if search.patient and search.names_patient_by == "identifier":
            name = "identifier" if search.type == "Patient" else "patient.identifier"
            parameters.append((name, f"{resources.CHART_NUMBERS}|{search.patient}"))
        if search.on_list:
            parameters.append(("_list", search.on_list.id))
        if join := search.join:
            reference = queries.INCLUDES[join.source, join.element]
            start = f"_has:{join.other}:{reference}:" if join.is_reverse else f"{reference}:{join.other}."
            filters = (self._filter(join.other, name, value) for name, value in join.filters)
            parameters += ((start + name, value) for name, value in filters)
        if search.iterates:
            parameters.append(("_include:iterate", "*"))
        elif search.include:
            parameters.append(("_include", f"{search.type}:{queries.INCLUDES.get((search.type, search.include), '*')}"))
        if search.revinclude:
            parameters.append(("_revinclude", f"{search.revinclude[0]}:{queries.INCLUDES.get(search.revinclude, '*')}"))
        if search.latest:
            arguments = [*parameters, *search.shape, ("max", str(search.latest))]
            return await self._operation(search.method, "Observation/$lastn", arguments)
        if search.method == "GET":
            return await self._get(search.type, [*parameters, *search.shape])
        form = {"content-type": "application/x-www-form-urlencoded"}
        return await self._send(
            "POST", f"{search.type}/_search", urlencode([*parameters, *search.shape]).encode(), form
        )

    def _filter(self, kind: str, name: str, value: str) -> tuple[str, str]:
        match name:
            case "_id":
                return name, ",".join(self._served_as(f"{kind}/{one}").partition("/")[2] for one in value.split(","))
            case "identifier":
                return name, f"{resources.NUMBERS}|{value}"
            case "encounter" | "target":
                return name, self._served_as(value)
        return name, value

    async def _pages(self, query: queries.Search | queries.Everything, first: Response) -> None:
        if query.all_pages:
            await self._follow(first)
        elif following := _next_link(first):
            self._bookmarks.of_queries[query] = following

    async def _follow(self, response: Response) -> None:
        while following := _next_link(response):
            response = await self._send("GET", following)

    async def _read(self, read: queries.Read) -> None:
        installation, identifier = self._installation, read.name.partition("/")[2]
        site, path = installation.sites.get(read.name, OURS), self._served_as(read.name)
        headers = {"accept": "text/plain" if read.wants_content else "application/fhir+json"}
        if read.is_conditional:
            version = installation.state.current[read.name].version if read.name in installation.state.current else 1
            headers["if-none-match"] = f'W/"{installation.version_id(identifier, version, site)}"'
        if read.version:
            path += f"/_history/{installation.version_id(identifier, read.version, site)}"
        await self._get(path, read.shape, headers)

    # Exports

    async def _export(self, export: queries.Export) -> None:
        paths = {"listed": "Patient/", "patients": "Patient/", "system": "", "group": f"{export.group}/"}
        path = f"Patient/{export.patients[0]}/" if export.level == "patient" else paths[export.level]
        types = f"?_type={','.join(export.types)}" * bool(export.types)
        named = [{"reference": f"Patient/{one}"} for one in export.patients if export.level == "listed"]
        body = _parameters("valueReference", named) if export.method == "POST" else None
        response = await self._send(export.method, f"{path}$export{types}", body, {"prefer": "respond-async"})
        if response.status != 202:
            return
        job = self._bookmarks.of_queries[export] = response.headers["content-location"]
        await (self._download(job) if export.downloads else self._finished(job))
        if export.deletes:
            await self._send("DELETE", self._bookmarks.of_queries.pop(export))

    async def _finished(self, job: str) -> Response:
        for pause_s in _POLLS_S:
            await trio.sleep(pause_s)
            if (response := await self._send("GET", job)).status != 202 or pause_s == _POLLS_S[-1]:
                break
            self._client.forget_last()
        return response

    async def _download(self, job: str) -> None:
        response = await self._finished(job)
        if response.status == 200:
            manifest = json.loads(response.body)
            files = (*manifest["output"], *manifest["error"], *manifest.get("extension", {}).get("proofs", ()))
            self._bookmarks.files[job] = [one["url"] for one in files]
        for url in self._bookmarks.files.get(job, ()):  # Whoever is refused the manifest may still have the URLs.
            await self._send("GET", url)

    # Writing

    async def _write(self, query: queries.Create | queries.Update) -> None:
        record, (method, target, body, headers) = self._writing(query)
        if query.in_transaction:
            method, target, body = "POST", "/", _transaction([_entry(method, target, body, headers)])
            headers = {name: value for name, value in headers.items() if name not in CONDITIONS}
        if file := getattr(query, "file", None):
            body = self._with_file(body, record, file)
        response = await self._send(method, target, body, headers)
        if file:
            self._note_written(file, response, entry=1)
        self._note_written(record, response)

    async def _transact(self, writes: Sequence[queries.Create | queries.Update]) -> None:
        records, requests = zip(*map(self._writing, writes), strict=True)
        bundle = _transaction([_entry(*one) for one in requests])
        response = await self._send("POST", "/", bundle, {"prefer": "return=minimal"})
        for place, (query, record) in enumerate(zip(writes, records, strict=True)):
            self.written = None
            self._note_written(record, response, place)
            self.entries.append((query, self.written, self._installation.state))

    async def _deliver(self, message: queries.Message) -> None:
        body, headers = self._body_of(message), dict(message.headers)
        if self._installation.settings.in_vault(OURS):
            body, headers = with_vault_version(self._installation, message.record, (body, headers))
        request = message.method, message.target, body
        if message.beside or message.entries > 1:
            entries = [_entry(*request, headers)] * message.entries
            entries += [_entry(*self._creating(queries.Create(message.beside)), {})] if message.beside else []
            entries = entries[::-1] if message.is_last else entries
            request, headers = ("POST", "/", _transaction(entries) | json.loads(message.bundle)), {}
        headers |= {"prefer": f"return={message.prefer}"} if message.prefer else {}
        async with trial(self._installation, message) as effects, trio.open_nursery() as nursery:
            for _ in range(message.times):
                nursery.start_soon(self._send, *request, headers)
        self.effects = tuple(replace(one, sent=body if isinstance(body, dict) else {}) for one in effects)

    def _body_of(self, message: queries.Message) -> resources.Resource | list | None:
        edits = json.loads(message.edits)
        if message.method in ("PATCH", "DELETE") or "resourceType" in edits:
            return edits or None
        return {
            name: one for name, one in (self._installation.resource(message.record) | edits).items() if one is not None
        }

    def _writing(self, query: queries.Create | queries.Update) -> tuple[Record, tuple]:
        """Return the version that a write would store, and its method, target, body and headers."""
        record, headers = query.record, {"prefer": f"return={query.prefer}"} if query.prefer else {}
        if isinstance(query, queries.Create):
            headers |= {"if-none-exist": _by_number(query.unless)} if query.unless else {}
            return record, (*self._creating(query), headers)
        old = self._installation.state.current.get(record.name, record)
        record, version = replace(old, version=old.version + 1), old.version - (query.flaw == "old version")
        record = replace(record, links=(*old.links, *query.new_links), label=old.label or query.new_label)
        if query.how != "put without version" or query.is_conditional:  # Then no match creates nothing.
            headers["if-match"] = f'W/"{self._installation.version_id(old.id, version, old.site)}"'
        other = next((one.id for one in self._installation.state.charts if one.id != record.chart), "nobody")
        flawed = {"no label": replace(record, label=None), "other patient": replace(record, chart=other)}
        return record, (*self._changing(query, flawed.get(query.flaw, record)), headers)

    def _with_file(self, bundle: resources.Resource, letter: Record, file: Record) -> resources.Resource:
        """Add a file to the transaction that creates its letter. The two know each other by temporary URLs."""
        binary = {"resource": self._installation.resource(file), "request": {"method": "POST", "url": "Binary"}}
        entries = [{"fullUrl": letter.name, **bundle["entry"][0]}, {"fullUrl": file.name, **binary}]
        text = json.dumps(bundle | {"entry": entries})
        return json.loads(text.replace(letter.name, "urn:uuid:letter").replace(file.name, "urn:uuid:file"))

    def _creating(self, query: queries.Create) -> tuple[str, str, resources.Resource]:
        record = query.record
        body = {name: value for name, value in self._installation.resource(record).items() if name != "id"}
        body |= {"id": query.sent_id} if query.sent_id else {}
        if query.refers_by_search:
            kind, name = record.links[0].target.split("/")
            body["focus"] = [{"reference": f"{kind}?{_by_number(Record(kind, name, None).number)}"}]
        if query.is_by_put:
            return "PUT", f"{record.type}?{_by_number(record.number)}", body
        return "POST", record.type, body

    def _changing(self, query: queries.Update, record: Record) -> tuple[str, str, resources.Resource | list | None]:
        target = f"{record.type}?{_by_number(record.number)}" if query.is_conditional else self._served_as(record.name)
        body = self._installation.resource(replace(query.sent or record, version=record.version))
        if query.sent and query.how == "json patch":
            chart = f"{'&' if query.is_conditional else '?'}patient={record.chart}"
            return "PATCH", target + chart, _json_patch(self._installation.resource(query.record), body)
        if query.how == "delete":
            return "DELETE", target, None
        if query.how == "json patch":
            return "PATCH", target, [{"op": "replace", "path": "/text", "value": body["text"]}]
        if query.how == "fhirpath patch":
            parts = {"type": "replace", "path": f"{record.type}.text.`div`", "value": body["text"]["div"]}
            operation = {"name": "operation", "part": [{"name": x, "valueString": y} for x, y in parts.items()]}
            return "PATCH", target, {"resourceType": "Parameters", "parameter": [operation]}
        if query.how in ("put without version", "put by etag"):
            body["meta"] = {name: value for name, value in body["meta"].items() if name != "versionId"}
        return "PUT", target, body

    def _note_written(self, record: Record, response: Response, entry: int = 0) -> None:
        installation = self._installation
        if record.site in installation.servers:
            if len(installation.servers[record.site].versions.get(record.name, ())) < record.version:
                return
        elif response.status >= 300:
            return
        else:
            if record.version == 1:
                where = (
                    response.headers.get("location")
                    or json.loads(response.body)["entry"][entry]["response"]["location"]
                )
                installation.vault_ids[record.id] = where.rpartition("/")[2]
            installation.note_places([record])
        installation.state = installation.state.storing(record)
        self.written = installation.state.records[-1]

    # Consents and subscriptions

    async def _propose(self, patient: str) -> None:
        document = resources.consent_document(Consent(0, patient, labels=None), str)
        response = await self._send("POST", "Consent", document)
        made = response.headers.get("location", f"Consent/{'0' * 32}")
        await self._send("GET", f"{made}/$draft")
        response = await self._send("PUT", made, document | {"dateTime": "2023-01-01"})
        await self._send("DELETE", response.headers.get("location", made))

    async def _subscribe(self, query: queries.Subscribe) -> None:
        channel = {"type": "rest-hook", "endpoint": f"{addresses.SUBSCRIBER}/{self._ask.caller.subject}"}
        body = {"resourceType": "Subscription", "criteria": f"{query.what}?patient={query.patient}", "channel": channel}
        response = await self._send("POST", "Subscription", body)
        self._bookmarks.subscription = response.headers.get("location", self._bookmarks.subscription)


def _entry(method: str, target: str, body: object, headers: dict[str, str]) -> dict[str, object]:
    conditions = {CONDITIONS[name]: headers[name] for name in CONDITIONS if name in headers}
    return {"request": {"method": method, "url": target, **conditions}} | ({"resource": body} if body else {})


def _json_patch(old: resources.Resource, new: resources.Resource) -> list[dict[str, object]]:
    changed = (name for name in new if name != "meta" and new[name] != old.get(name))
    removals = [{"op": "remove", "path": f"/{name}"} for name in old if name not in new]
    return [*removals, *({"op": "add", "path": f"/{name}", "value": new[name]} for name in changed)]


def _transaction(entries: list[dict[str, object]]) -> resources.Resource:
    return {"resourceType": "Bundle", "type": "transaction", "entry": entries}


def _by_number(number: str) -> str:
    return f"identifier={resources.NUMBERS}|{number}"


def _next_link(response: Response) -> str | None:
    links = json.loads(response.body).get("link", ()) if response.status == 200 else ()
    return next((one["url"] for one in links if one["relation"] == "next"), None)


def _parameters(kind: str, patients: list) -> dict[str, object]:
    named = [{"name": "patient", kind: one} for one in patients]
    return {"resourceType": "Parameters"} | ({"parameter": named} if named else {})
