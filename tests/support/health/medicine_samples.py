"""Events as trading partners send them."""

import json
from typing import Any

from p2pledger.applications.medicines.epcis.documents import CONTEXT

PALLET, CASE = "urn:epc:id:sscc:0614141.0000000001", "urn:epc:id:sscc:0614141.1234567890"
PACKAGES = ["urn:epc:id:sgtin:9504000.005400.S-1", "https://id.gs1.org/01/09504000054007/21/S-2"]
COMPANY = {"acme": "https://acme.example/epcis/"}


def event(kind: str, step: str, **fields: Any) -> dict[str, Any]:
    when = {"eventTime": "2026-03-01T08:00:00+01:00", "eventTimeZoneOffset": "+01:00"}
    return {"type": kind, **when, "bizStep": step, **fields}


def document(*events: Any, context: Any = (CONTEXT, COMPANY), **others: Any) -> bytes:
    head = {
        "@context": context,
        "type": "EPCISDocument",
        "schemaVersion": "2.0",
        "creationDate": "2026-03-01T09:00:00Z",
    }
    return json.dumps({**head, "epcisBody": {"eventList": events}, **others}).encode()


MADE = event(
    "ObjectEvent",
    "commissioning",
    action="ADD",
    disposition="active",
    epcList=PACKAGES,
    readPoint={"id": "urn:epc:id:sgln:9504000.00001.0", "acme:gate": "7"},
    ilmd={"cbvmda:lotNumber": "LOT7", "cbvmda:itemExpirationDate": "2029-12-31"},
)
PACKED = event("AggregationEvent", "packing", action="ADD", parentID=CASE, childEPCs=PACKAGES)
SENT = event(
    "ObjectEvent",
    "shipping",
    action="OBSERVE",
    disposition="in_transit",
    epcList=[CASE],
    bizTransactionList=[{"type": "desadv", "bizTransaction": "urn:epcglobal:cbv:bt:9504000000016:42"}],
    sourceList=[{"type": "owning_party", "source": "urn:epc:id:pgln:9504000.00001"}],
    destinationList=[{"type": "owning_party", "destination": "https://corner.example/417/0614141000012"}],
)
COOLED = event(
    "ObjectEvent",
    "sensor_reporting",
    action="OBSERVE",
    epcList=[CASE],
    sensorElementList=[
        {
            "sensorMetadata": {"time": "2026-03-01T08:00:00+01:00", "acme:logger": "12"},
            "sensorReport": [{"type": "Temperature", "value": 5.50, "uom": "CEL", "component": "acme:door"}],
            "acme:readings": [{"acme:at": "0"}, {"acme:at": "60"}],
        }
    ],
)
ORDERED = event(
    "TransactionEvent",
    "https://acme.example/steps/order",
    action="ADD",
    bizTransactionList=[{"bizTransaction": "https://acme.example/po/1"}],
    quantityList=[{"epcClass": "urn:epc:idpat:sgtin:9504000.005400.*", "quantity": 20}],
)
MIXED = event(
    "TransformationEvent",
    "commissioning",
    inputQuantityList=[{"epcClass": "urn:epc:class:lgtin:9504000.005400.RAW", "quantity": 2.5, "uom": "KGM"}],
    outputEPCList=PACKAGES,
    persistentDisposition={"set": ["completeness_verified"], "unset": ["completeness_inferred"]},
)
FITTED = event(
    "AssociationEvent",
    "installing",
    action="DELETE",
    parentID="urn:epc:id:grai:0614141.00001.7",
    errorDeclaration={
        "declarationTime": "2026-03-02T08:00:00Z",
        "reason": "did_not_occur",
        "correctiveEventIDs": ["urn:uuid:404d95fc-9457-4a51-bd6a-0bba133845a8"],
        "acme:by": "night shift",
    },
    **{"acme:note": {"acme:lines": ["1", "2.0"]}},
)
ALL = [MADE, PACKED, SENT, COOLED, ORDERED, MIXED, FITTED]
