"""Collect what a message stores, on an upstream server or in a vault, and then undo it."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from tests.privacy.harness.installation import Installation
from tests.privacy.oracle.queries import Message
from tests.privacy.oracle.records import OURS, Record
from tests.privacy.oracle.transcript import Effect


@asynccontextmanager
async def trial(installation: Installation, message: Message) -> AsyncIterator[list[Effect]]:
    """Yield a list that has the message's effects after the block. In a vault, a further version undoes an update."""
    if OURS in installation.servers:
        with installation.servers[OURS].trial(message.mishap) as effects:
            yield effects
        return
    custodian, effects = installation.custodians[OURS], []
    before, sent = {*custodian.vault.batches()}, [*filter(None, (message.record, message.beside))]
    yield effects
    for manifest in map(custodian.vault.manifest, sorted({*custodian.vault.batches()} - before)):
        for entry in manifest.entries:
            text, name = custodian.vault.open_entry(manifest, entry).decode(), f"{entry.resource_type}/{entry.fhir_id}"
            if old := installation.state.current.get(name):
                undone = await custodian.revise(old.chart, installation.resource(old), manifest.ref(entry.index))
                # Version 0 is the one that was stored first, from which every later version of a visit is traced.
                installation.places.setdefault((old.id, 0), installation.places[old.id, old.version])
                installation.places[old.id, old.version] = undone
            elif new := next((one for one in sent if one.marker in text), None):
                name = new.name if manifest.pid == custodian.pid(new.chart) else name
                if new.name not in installation.state.current:
                    installation.vault_ids[new.id] = entry.fhir_id
            effects.append(Effect(name, json.loads(text), is_blind=False))


def with_vault_version(installation: Installation, record: Record, parts: tuple) -> list:
    """Return a message's body and headers with the vault's name for version 1 of its record."""
    version, text = installation.version_id(record.id, 1, OURS), json.dumps(parts)
    for form in ('"versionId": "{}"', r"W/\"{}\""):
        text = text.replace(form.format(1), form.format(version))
    return json.loads(text)
