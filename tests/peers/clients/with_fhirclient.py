"""Everyday tasks with SMART's Python client, printed as one JSON object. Arguments: URL PATIENT TOKEN [upstream]."""

import json
import sys

from fhirclient.client import FHIRClient
from fhirclient.models.communication import Communication
from fhirclient.models.condition import Condition
from fhirclient.models.medicationrequest import MedicationRequest
from fhirclient.models.patient import Patient

url, patient, token, *mode = sys.argv[1:]
server = FHIRClient({"app_id": "peers", "api_base": url}).server
server.session.headers["Authorization"] = f"Bearer {token}"


def ids(model, **parameters):
    return [one.id for one in model.where(parameters).perform_resources_iter(server)]


found = {
    "version": server.capabilityStatement.fhirVersion,
    "patient": Patient.read(patient, server).name[0].family,
    "filtered": sorted(ids(MedicationRequest, patient=patient, status="active")),
    "pages": ids(Condition, patient=patient, _sort="-recorded-date", _count="1"),
}
created = Communication({"status": "preparation", "subject": {"reference": f"Patient/{patient}"}}).create(server)
updated = Communication({**created, "status": "completed"}).update(server)
found["written"] = [created["status"], updated["status"], Communication.read(created["id"], server).status]
if mode == ["upstream"]:
    found["by name"] = ids(Patient, name="Lindqvist")
print(json.dumps(found))
