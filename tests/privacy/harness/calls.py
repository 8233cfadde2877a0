"""Make a call, or do what it stands for behind the gateway, and collect what that stores."""

import base64
import json
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, nullcontext

import trio

from p2pledger.health.consent.restrictions import ChartPart, Restrict
from p2pledger.health.fhir.pcf import FOREVER_MS
from p2pledger.primitives.errors import Rejected, Unavailable
from p2pledger.records.manifest import seal_manifest
from p2pledger.records.vault import names_of
from p2pledger.wallet.keyring import Patient
from tests.privacy.harness.client import Client
from tests.privacy.harness.installation import Installation
from tests.privacy.harness.resources import Resource
from tests.privacy.harness.web import Request, Response
from tests.privacy.oracle.calls import Call
from tests.privacy.oracle.records import OURS
from tests.privacy.oracle.transcript import Effect


class Calls:
    """Makes the calls of one case."""

    def __init__(self, installation: Installation) -> None:
        self._installation, self._custodian = installation, installation.custodians[OURS]
        self._server, self._vault = installation.servers.get(OURS), self._custodian.vault
        self._lost: dict[bytes, bytes] = {}

    async def make(self, call: Call, client: Client) -> tuple[Effect, ...]:
        target, body = self._resolved(call.target), self._resolved(call.body).encode()
        headers = {name: self._resolved(value) for name, value in call.headers}
        async with self._watching(call) as effects, trio.open_nursery() as nursery:
            if call.is_operation:
                client.note(Request(call.method, target, body), await self._operate(call.method, target, body))
            for _ in range(call.times * (not call.is_operation)):
                nursery.start_soon(client.send, call.method, target, body, headers)
        return tuple(effects) if call.method not in ("PLANT", "RESTORE") else ()

    def _resolved(self, text: str) -> str:
        def value(found: re.Match[str]) -> str:
            if found[2]:
                return self._installation.version_id(found[1], int(found[2]), OURS)
            return self._installation.vault_ids.get(found[1], found[1])

        return re.sub(r"~([\w-]+)(?:@(\d))?~", value, text)

    # What is stored

    @asynccontextmanager
    async def _watching(self, call: Call) -> AsyncIterator[list[Effect]]:
        if self._server is not None:
            with self._server.watching(call.reply) as effects:
                yield effects
            return
        before, effects = {*self._vault.batches(), *self._lost}, list[Effect]()
        yield effects
        effects += (one for batch_id in sorted({*self._vault.batches()} - before) for one in self._written(batch_id))

    def _written(self, batch_id: bytes) -> Iterator[Effect]:
        """Yield a batch's records, except those that the vault has only relabelled or reduced."""
        installation, manifest = self._installation, self._vault.manifest(batch_id)
        chart = next(one.id for one in installation.state.charts if self._custodian.pid(one.id) == manifest.pid)
        for entry in (one for one in manifest.entries if manifest.change != "relabelled" and not one.original):
            resource = json.loads(self._vault.open_entry(manifest, entry))
            name = self._name_of(resource, entry.fhir_id)
            installation.vault_ids[name] = entry.fhir_id
            installation.places[name, self._count_versions(name) + 1] = manifest.ref(entry.index)
            yield Effect(f"{entry.resource_type}/{name}", resource, is_blind=False, chart=chart)

    def _name_of(self, resource: Resource, identifier: str) -> str:
        """Name a record as the upstream server would. A second one with the same name is `NAME-again`."""
        ids = self._installation.vault_ids
        if resource["resourceType"] == "Binary":
            name = re.findall(rb"MARK(REC\d+X)", base64.b64decode(resource["data"]))[0].decode().lower()
        else:
            name = resource["identifier"][0]["value"]
        while ids.get(name, identifier) != identifier:
            name += "-again"
        return name

    def _count_versions(self, name: str) -> int:
        return sum(one == name for one, _ in self._installation.places)

    # Behind the gateway

    async def _operate(self, operation: str, target: str, body: bytes) -> Response:
        """The target is a chart, or the record whose latest version is affected."""
        if operation == "PLANT" and self._server is not None:
            for entry in json.loads(body)["entry"]:
                resource = entry["resource"]
                self._server.put(resource | {"meta": resource["meta"] | {"versionId": "1"}})
        elif operation in ("PLANT", "INGEST"):
            return await self._ingest(target, body)
        elif operation == "NOTICE LOSSES":
            state = self._installation.chain.state
            self._custodian.service.lost.compare(self._custodian.organisation, lambda: nullcontext(state))
        elif operation == "HIDE LABORATORY":
            self._hide_laboratory(target)
        elif operation == "RESTORE":
            while self._lost:
                self._vault.store.put(*self._lost.popitem())
        else:
            await self._remove(operation, target)
        return Response(200)

    def _hide_laboratory(self, chart: str) -> None:
        """Restrict that class of results for all readers, which a FHIR Consent cannot express."""
        chain, pid = self._installation.chain, self._custodian.pid(chart)
        part = ChartPart(classes=(self._custodian.wallet.custodian.handle(pid, "class", "laboratory"),))
        terms = Restrict(pid, pid, "patient", chain.now_ms - 1000, FOREVER_MS, parts=(part,))
        chain.sign_and_commit(self._installation.patients[OURS].keys[chart].signing, terms)

    async def _ingest(self, chart: str, bundle: bytes) -> Response:
        try:
            await self._custodian.client.take_in(bundle, [(chart, self._custodian.pid(chart))])
        except (Rejected, Unavailable) as error:
            return Response(422 if isinstance(error, Rejected) else 503, str(error).encode())
        return Response(200)

    async def _remove(self, operation: str, name: str) -> None:
        """Lose a version's batch, or only its content, or erase it from the vault as an erasure's last step does."""
        place, store = self._installation.places[name, self._count_versions(name)], self._vault.store
        manifest = self._vault.manifest(place.batch_id)
        for one in [place.batch_id] if operation == "LOSE" else names_of(manifest.entry(place.index)):
            self._lost |= {} if operation == "ERASE" else {one: store.get(one)}
            store.delete(one)
        if operation == "ERASE":
            patient = Patient(manifest.pid, (await self._custodian.ledger.identity(manifest.pid)).box)
            rest = seal_manifest(manifest.without({place.index}), self._custodian.wallet.custodian, patient)
            self._vault.erase_entries(manifest, {place.index}, rest)
