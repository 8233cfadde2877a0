"""The Provide Document Bundles that an IHE MHD Document Source sends."""

from base64 import b64encode
from hashlib import sha1

MHD = "https://profiles.ihe.net/ITI/MHD"
SOURCE_ID, DESIGNATION = "urn:oid:2.999.4", "225728007"
_SET, _DOCUMENT, FILE_URL = (f"urn:uuid:00000000-0000-4000-8000-00000000000{number}" for number in (1, 2, 3))


def created(resource, url):
    return {"fullUrl": url, "resource": resource, "request": {"method": "POST", "url": resource["resourceType"]}}


def provide(data, media_type="text/xml", patient="ann", name="1", **document):
    """Return a submission of one file, with minimal metadata. `document` has more of its DocumentReference."""
    subject = {"reference": f"Patient/{patient}"}
    designation = {"coding": [{"system": "http://snomed.info/sct", "code": DESIGNATION}]}
    submission_set = {
        "resourceType": "List",
        "extension": [
            {"url": f"{MHD}/StructureDefinition/ihe-sourceId", "valueIdentifier": {"value": SOURCE_ID}},
            {"url": f"{MHD}/StructureDefinition/ihe-designationType", "valueCodeableConcept": designation},
        ],
        "identifier": [{"use": "usual", "system": "urn:ietf:rfc:3986", "value": f"urn:oid:2.999.5.{name}"}],
        "status": "current",
        "mode": "working",
        "code": {"coding": [{"system": f"{MHD}/CodeSystem/MHDlistTypes", "code": "submissionset"}]},
        "subject": subject,
        "date": "2022-03-05T10:20:00Z",
        "entry": [{"item": {"reference": _DOCUMENT}}],
    }
    attachment = {"contentType": media_type, "url": FILE_URL, "creation": "2022-03-05", "size": len(data)}
    reference = {
        "resourceType": "DocumentReference",
        "masterIdentifier": {"system": "urn:ietf:rfc:3986", "value": f"urn:oid:2.999.8.{name}"},
        "status": "current",
        "subject": subject,
        "date": "2022-03-05T10:15:00Z",
        "content": [{"attachment": attachment | {"hash": b64encode(sha1(data).digest()).decode()}}],
        **document,
    }
    binary = {"resourceType": "Binary", "contentType": media_type, "data": b64encode(data).decode()}
    return {
        "resourceType": "Bundle",
        "meta": {"profile": [f"{MHD}/StructureDefinition/IHE.MHD.Minimal.ProvideBundle"]},
        "type": "transaction",
        "entry": [created(submission_set, _SET), created(reference, _DOCUMENT), created(binary, FILE_URL)],
    }


def order_number(value):
    return {"system": "urn:oid:2.999.3", "value": value}


def locations(answer):
    """Return the `Type/id` of each entry of a transaction-response."""
    assert answer.status_code == 200, answer.text
    return [one["response"]["location"] for one in answer.json()["entry"]]
