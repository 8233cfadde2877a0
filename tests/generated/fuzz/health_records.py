"""What hospitals' servers, terminologies and patients' consents say, and what a gateway is asked for it."""

import json
from base64 import urlsafe_b64encode
from collections.abc import Iterator
from functools import partial
from typing import Any
from urllib.parse import parse_qsl

import msgspec
from nacl.secret import SecretBox

from p2pledger.custodian.ingest.seal import IngestContext, prepare_bundle
from p2pledger.custodian.ingest.split_by_patient import Charts
from p2pledger.gateway.config import GatewayConfig, validate_config
from p2pledger.gateway.operations.consents import WrittenConsent
from p2pledger.gateway.operations.cursors import Cursors, PageCursor
from p2pledger.gateway.r4 import OVERLAY
from p2pledger.gateway.requests import parse
from p2pledger.gateway.writes.stored import parse_resource
from p2pledger.health.fhir.meta import with_meta
from p2pledger.health.fhir.own_tables import read_table, read_value_set
from p2pledger.health.fhir.pcf import read_consent, read_ended
from p2pledger.health.fhir.spans import extract_bundle, extract_ndjson
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.errors import RequestError
from p2pledger.wallet.keyring import Patient
from tests.generated.fuzz.judging import Decoder
from tests.generated.fuzz.papers import text_in
from tests.support import consents
from tests.support.client.readers import CUSTODIAN, PATIENT_BOX
from tests.support.health.world import PID

_CODES = {"coding": [{"system": "http://loinc.org", "code": "8867-4"}]}
_ANN = {"reference": "Patient/ann"}
_OBSERVATION = {
    "resourceType": "Observation",
    "id": "pulse",
    "meta": {"security": [consents.labels("R")["securityLabel"][0]], "lastUpdated": "2026-01-31T10:00:00Z"},
    "status": "final",
    "code": _CODES,
    "subject": _ANN,
    "effectivePeriod": {"start": "2026-01-31", "end": "2026-02"},
    "performer": [{"reference": "#who"}],
    "contained": [{"resourceType": "Practitioner", "id": "who"}],
    "valueQuantity": {"value": 71.50},
}
_SOURCE = {
    "resourceType": "Provenance",
    "id": "of-pulse",
    "target": [{"reference": "Observation/pulse"}],
    "recorded": "2026-01-31T10:00:00+01:00",
    "agent": [{"who": {"identifier": {"system": "urn:a", "value": "7"}}}],
}
_PATIENT = {"resourceType": "Patient", "id": "ann", "identifier": [{"system": "urn:a", "value": "1"}]}
_ENDED = {**consents.KINDS["treatment"], "status": "inactive"}
_RESOURCES = (_PATIENT, _OBSERVATION, _SOURCE)
_KEY = bytes(range(32))


def health_record_decoders() -> Iterator[Decoder]:
    """All of them."""
    yield Decoder("consents", read_consent, _consents, "json")
    yield Decoder("ended-consents", read_ended, lambda: [_dumped(_ENDED)], "json")
    yield Decoder("bundles", extract_bundle, lambda: [_bundle()], "json")
    yield Decoder("resource-lines", extract_ndjson, lambda: [_lines()], "text")
    yield Decoder("charts", _charts, lambda: [_bundle(), _lines()], "json")
    yield Decoder("records-to-take-in", _taken_in, lambda: [_bundle()], "json")
    yield Decoder("resources-with-meta", partial(with_meta, versionId="2"), lambda: [_dumped(_OBSERVATION)], "json")
    yield Decoder("code-tables", lambda data: read_table(text_in(data), "it"), _code_tables, "text")
    yield Decoder("value-sets", lambda data: read_value_set(text_in(data), "it", "PSY"), _value_sets, "json")
    yield from _requests()


def _dumped(value: Any) -> bytes:
    return json.dumps(value, indent=1).encode()


def _consents() -> list[bytes]:
    return [consents.document(kind) for kind in consents.KINDS if kind != "own-purpose"]  # which is refused


def _bundle() -> bytes:
    entries = [
        {"fullUrl": f"https://a.example/{one['resourceType']}/{one['id']}", "resource": one} for one in _RESOURCES
    ]
    return _dumped({"resourceType": "Bundle", "type": "collection", "entry": entries})


def _lines() -> bytes:
    return b"\n".join(json.dumps(one).encode() for one in _RESOURCES)


def _charts(data: bytes) -> dict[str, int]:
    """How many parts the chart of each patient has."""
    charts = Charts()
    charts.read_data(data, "file")
    list(charts.missing_pages())
    return {patient: len([list(part.items) for part in charts.parts(patient)]) for patient in charts.patients}


def _taken_in(data: bytes) -> int:
    """With dates, labels, compartments and origins."""
    return len(prepare_bundle(data, IngestContext(CUSTODIAN), Patient(PID, PATIENT_BOX.public)).manifest.entries)


def _code_tables() -> list[bytes]:
    return [b"system,code,label\nhttp://loinc.org,8867-4,PSY+R\nhttp://snomed.info/sct,12*,N\n"]


def _value_sets() -> list[bytes]:
    concepts = [{"system": "http://loinc.org", "concept": [{"code": "8867-4"}]}]
    return [
        _dumped({"resourceType": "ValueSet", "compose": {"include": concepts}}),
        _dumped({"resourceType": "ValueSet", "expansion": {"contains": _CODES["coding"]}}),
    ]


# What a gateway is asked


def _requests() -> Iterator[Decoder]:
    yield Decoder(
        "searches", _search, lambda: [b"patient=ann&date=ge2026&_count=20&_sort=-date&code=a|b"], "text", RequestError
    )
    yield Decoder("scopes", _scopes, lambda: [b"openid patient/*.read user/Observation.rs?code=a|b"], "text", ())
    yield Decoder("page-links", _page, lambda: [_sealed_page()], "text", RequestError)
    yield Decoder("written-consents", _written_consent, _consents, "json", RequestError)
    yield Decoder(
        "written-resources", partial(parse_resource, resource_type="Observation"), _written, "json", RequestError
    )
    yield Decoder("gateway-settings", _settings, lambda: [_dumped(_SETTINGS)], "json", ConfigError)


def _search(data: bytes) -> Any:
    return parse(OVERLAY, "Observation", parse_qsl(data.decode(errors="replace")), is_strict=True)


def _scopes(data: bytes) -> bool:
    return Scopes.parse(data.decode(errors="replace")).permit("c", _OBSERVATION)


def _page(data: bytes) -> PageCursor:
    return Cursors(_KEY).open(data.decode(errors="replace"), "anna", 0)


def _sealed_page() -> bytes:
    cursor = PageCursor(("Observation",), ("Observation",), "ann", (("code", "a"),), 50, "anna", 1)
    return urlsafe_b64encode(SecretBox(_KEY).encrypt(msgspec.json.encode(cursor), bytes(24)))


def _written_consent(data: bytes) -> tuple[str, str | None]:
    written = WrittenConsent.parse(data)
    return written.patient, written.record_reference


def _written() -> list[bytes]:
    return [_dumped(_OBSERVATION)]


_SETTINGS = {
    "base": "https://fhir.a.example/r4",
    "tokens": {"issuer": "https://id.a.example", "audience": "fhir"},
    "overlay": {"upstream": "http://localhost:8080/fhir"},
    "ledger": {"nodes": ["127.0.0.1:7421=Tal"], "office": "127.0.0.1:7423=Tal"},
    "subscriptions": ["https://b.example"],
}


def _settings(data: bytes) -> GatewayConfig:
    """JSON can say what TOML can."""
    try:
        given = read_json(text_in(data), "settings")
    except InvalidInput as error:
        raise ConfigError(str(error)) from error
    return validate_config(given, "config.toml")
