"""A file is as sensitive as every record that points to it, whatever the gateway has seen before."""

import pytest

from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, Upstream
from p2pledger.service.http.errors import RequestError
from p2pledger.wallet.consents import EVERYTHING
from tests.unit.gateway.place import ids, observation
from tests.unit.gateway.search.test_search import binary, document
from tests.unit.gateway.sources.test_overlay import HIV

pytestmark = pytest.mark.slow


def pointing(kind, name):
    file = {"contentType": "text/plain", "url": f"Binary/{name}"}
    return {
        "DiagnosticReport": {"presentedForm": [file]},
        "Media": {"content": file},
        "Communication": {"payload": [{"contentAttachment": file}]},
        "Observation": {"extension": [{"url": "urn:scan", "valueAttachment": file}]},
        "ServiceRequest": {"supportingInfo": [{"reference": f"https://alias.example/fhir/Binary/{name}"}]},
    }[kind] | {"resourceType": kind, "id": name, "status": "final"}


KINDS = ("DiagnosticReport", "Media", "Communication", "Observation", "ServiceRequest")


async def test_a_hidden_record_of_any_type_hides_the_file_of_a_visible_document(place):
    place.patient("ann", *(one for kind in KINDS for one in (document(kind, kind), pointing(kind, kind) | HIV)))
    place.consent("ann")
    for kind in KINDS:
        place.behind.put(binary(kind))
    assert {(await place.get(f"Binary/{kind}")).status_code for kind in KINDS} == {404}
    place.consent("ann", scope=EVERYTHING)
    assert {(await place.get(f"Binary/{kind}")).status_code for kind in KINDS} == {200}


async def test_memory_locates_a_reports_file_but_does_not_permit_it(place):
    place.patient("ann", pointing("DiagnosticReport", "scan"))
    place.behind.put(binary("scan"))
    place.consent("ann")
    assert ids(await place.get("DiagnosticReport?patient=ann")) == ["scan"]
    assert (await place.get("Binary/scan")).content == b"well"
    place.behind.put(pointing("Media", "scan") | HIV | {"subject": {"reference": "Patient/ann"}})
    assert (await place.get("Binary/scan")).status_code == 404


async def test_a_token_needs_to_cover_only_one_of_a_files_records(place):
    place.patient("ann", document("letter", "scan"), pointing("DiagnosticReport", "scan"), observation("pulse"))
    place.behind.put(binary("scan"))
    place.consent("ann")
    scopes = ("user/Binary.r user/DocumentReference.r", "user/Binary.r user/Observation.r")
    assert [(await place.get("Binary/scan", **place.token(scope=one))).status_code for one in scopes] == [200, 404]


@pytest.mark.parametrize(("refused", "statuses"), [("DiagnosticReport", [502, 404]), ("Claim", [200, 404])])
async def test_a_file_is_not_served_while_its_reports_cannot_be_listed(place, monkeypatch, refused, statuses):
    """The failure is reported only for a file that a visible document points to."""
    place.patient("ann", document("open", "open"), document("secret", "secret", **HIV))
    place.consent("ann")
    first_page = Upstream.first_page

    async def refusing(upstream, path, parameters=()):
        if path == (refused,):
            raise RequestError(FORBIDDEN_UPSTREAM)
        return await first_page(upstream, path, parameters)

    monkeypatch.setattr(Upstream, "first_page", refusing)
    for name in ("open", "secret"):
        place.behind.put(binary(name))
    assert [(await place.get(f"Binary/{name}")).status_code for name in ("open", "secret")] == statuses
