"""Demo step 4: a hospital encrypts sample records and commits to them on the chain."""

import json
from collections.abc import Mapping
from importlib.resources import files
from typing import Any

import trio

from p2pledger.custodian.ingest.seal import Capsules, IngestContext, PreparedBatch, prepare_bundle, prepare_ndjson
from p2pledger.demo.participants import A, DemoStage, enter
from p2pledger.records.manifest import Manifest
from p2pledger.wallet.keyring import Patient, Wallet

BULK = ("Patient", "AllergyIntolerance", "Immunization", "Condition", "Device")
NATIONAL_NUMBERS = "http://hl7.org/fhir/sid/us-ssn"
RESOURCES = {"Fidel_Bins": 182, "Trenton_Turner": 173}


async def ingest(stage: DemoStage, number: str | None = None) -> Manifest:
    """Ingest two sample Bundles and a bulk export, and return the manifest of the main patient's records.

    `number` replaces that patient's medical record number, which is a UUID in the sample.
    """
    narrator = stage.narrator
    narrator.step(4, "A hospital encrypts records in its own store, the vault; only a hash goes on the ledger")
    charts = {"Fidel_Bins": stage.patient[A].patient, "Trenton_Turner": await _another_patient(stage, "Trenton_Turner")}
    samples = {name: bundle_of(name) for name in charts}
    if number is not None:
        samples["Fidel_Bins"] = _with_number(samples["Fidel_Bins"], number)
    bundles = {name: _sealed_bundle(stage, name, samples[name], patient) for name, patient in charts.items()}
    bulk = await _sealed_bulk(stage)
    async with trio.open_nursery() as nursery:
        for prepared in (*bundles.values(), *bulk):
            nursery.start_soon(store_batch, stage, prepared)
    for name, prepared in bundles.items():
        await stage.submit(stage.clients[A], prepared.operation)
        narrator.check(
            f"{name}: each FHIR resource is encrypted, and one transaction records a salted hash of them all",
            prepared.operation.n == RESOURCES[name],
            f"{prepared.operation.n} resources, hash {prepared.operation.root.hex()[:16]}…",
        )
    manifest = bundles["Fidel_Bins"].manifest
    allergies = [entry for entry in manifest.entries if entry.resource_type == "AllergyIntolerance"]
    narrator.check("Fidel_Bins, the patient in this demo, has 7 allergy records", len(allergies) == 7)
    await stage.submit(stage.clients[A], *(prepared.operation for prepared in bulk))
    narrator.check(
        "a FHIR bulk export is split by patient and recorded in one transaction",
        len(bulk) == len({prepared.manifest.pid for prepared in bulk}) > 1,
        f"{sum(prepared.operation.n for prepared in bulk)} resources of {len(bulk)} patients",
    )
    return manifest


def _with_number(sample: bytes, number: str) -> bytes:
    bundle = json.loads(sample)
    bundle["entry"][0]["resource"] = numbered(bundle["entry"][0]["resource"], number)
    return json.dumps(bundle).encode()


def numbered(patient: Mapping[str, Any], number: str) -> dict[str, Any]:
    """Return a sample Patient with a hospital's number, and with only its national number besides."""
    national = [one for one in patient["identifier"] if one["system"] == NATIONAL_NUMBERS]
    return {**patient, "identifier": [{"value": number}, *national]}


def _sealed_bundle(stage: DemoStage, name: str, bundle: bytes, patient: Patient) -> PreparedBatch:
    """Encrypt a Bundle for the hospital and the patient, with a capsule of each record's key for the validators."""
    assert stage.joint_key is not None, "the threshold key must exist before the first record"
    capsules = Capsules.to_key(stage.joint_key.key, stage.cluster.founding.chain)
    with stage.narrator.progress(name) as progress:
        return prepare_bundle(
            bundle, IngestContext(stage.organisations[A].custodian, capsules=capsules), patient, progress
        )


async def _another_patient(stage: DemoStage, name: str) -> Patient:
    """Register a patient at hospital A who plays no further part."""
    wallet = Wallet.create(stage.folder / "wallets" / f"{name}.key", None)
    persona = wallet.at(stage.organisations[A].organisation)
    await enter(stage, persona, "patient", A)
    return persona.patient


async def _sealed_bulk(stage: DemoStage) -> list[PreparedBatch]:
    """Encrypt an NDJSON export as one record batch per patient, for the hospital and the patients only (no
    capsules).
    """
    custodian = stage.organisations[A]
    folder = files("p2pledger") / "samples" / "bulk10"
    data = [(folder / f"{kind}.000.ndjson").read_bytes() for kind in BULK]
    personas = {
        name: Wallet.create(stage.folder / "wallets" / f"{name}.key", None).at(custodian.organisation)
        for name in _patient_ids(data[0])
    }
    async with trio.open_nursery() as nursery:
        for persona in personas.values():
            nursery.start_soon(enter, stage, persona, "patient", A)
    with stage.narrator.progress("bulk export") as progress:
        found = {name: persona.patient for name, persona in personas.items()}
        return list(prepare_ndjson(data, IngestContext(custodian.custodian), found.get, progress).values())


def bundle_of(name: str) -> bytes:
    """Return the sample Bundle whose file name starts with `name`."""
    folder = files("p2pledger") / "samples" / "bundles"
    return next(path for path in folder.iterdir() if path.name.startswith(name)).read_bytes()


def _patient_ids(ndjson: bytes) -> list[str]:
    return [json.loads(line)["id"] for line in ndjson.splitlines() if line.strip()]


async def store_batch(stage: DemoStage, prepared: PreparedBatch, hospital: str = A) -> None:
    """Store a record batch in the vault. It must be durable before the chain commits to it."""
    batch = (prepared.operation.batch_id, prepared.sealed_manifest, prepared.objects)
    await trio.to_thread.run_sync(stage.vault(hospital).put_batch, *batch)
