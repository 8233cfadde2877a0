"""Turn a CDA file into a record. It keeps its exact bytes, and is filed and labelled by what it says about itself."""

from typing import Any, BinaryIO

from p2pledger.health.fhir.cda import Identifier, read_cda
from p2pledger.health.fhir.file_contents import Findings, with_findings
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, InvalidInput, Rejected

CDA_MEDIA_TYPE = "text/xml"


def cda_record(file: BinaryIO) -> ExtractedResource:
    """Read an XML file, and describe it with a DocumentReference. Raises Rejected(E_FHIR_INVALID).

    Its id comes from its bytes. Some systems give several documents the same id, and one must not replace another.
    """
    data = file.read(limits.FHIR_RESOURCE_BYTES_MAX + 1)
    try:
        if len(data) > limits.FHIR_RESOURCE_BYTES_MAX:
            raise InvalidInput(f"it is longer than {limits.FHIR_RESOURCE_BYTES_MAX} bytes; send it to the gateway")
        if (document := read_cda([data])) is None:
            raise InvalidInput("this XML is not a CDA document, and FHIR must be JSON; use 'record document' for it")
        if len(document.patients) > 1:
            raise InvalidInput("it is about several patients; use 'record document' to store it for one of them")
    except InvalidInput as error:
        raise Rejected(Code.E_FHIR_INVALID, f"document: {error}") from error
    resource: dict[str, Any] = {
        "resourceType": "DocumentReference",
        "id": f"cda-{sha256(data)[:16].hex()}",
        # FHIR has one identifier here, but the patient may be known by any of hers.
        "subject": {"type": "Patient", "identifier": [_identifier(x) for one in document.patients for x in one]},
        "author": [{"identifier": _identifier(one)} if one else {"display": "unknown"} for one in document.authors],
        "contained": [with_findings({"resourceType": "Binary"}, Findings.of_cda(document))],
    }
    if document.date:
        resource["date"] = document.date
    if document.encounter is not None:
        resource["context"] = {"encounter": [{"type": "Encounter", "identifier": _identifier(document.encounter)}]}
    return ExtractedResource(0, data, resource, place="document", media_type=CDA_MEDIA_TYPE)


def _identifier(identifier: Identifier) -> dict[str, str]:
    return {"system": identifier[0], "value": identifier[1]}
