"""Detect a record's media type, and choose how to write it to a file.

Text that is compressed with gzip or encoded as UTF-16 is recognised in `primitives/text.py`.
"""

import base64
import json

_BEGINNINGS = {
    b"%PDF-": "application/pdf",
    b"\x89PNG\r\n": "image/png",
    b"\xff\xd8\xff": "image/jpeg",
    b"<?xml": "text/xml",
    b"\xef\xbb\xbf<?xml": "text/xml",
    b"<ClinicalDocument": "text/xml",
}
_BY_NAME = {
    "csv": "text/csv",
    "txt": "text/plain",
    "json": "application/json",
    "xml": "text/xml",
    "dcm": "application/dicom",
}
_ENDINGS = {
    "application/dicom": "dcm",
    "application/pdf": "pdf",
    "image/jpeg": "jpg",
    "image/png": "png",
    "text/csv": "csv",
    "text/plain": "txt",
    "text/xml": "xml",
}


def media_type_of(data: bytes, name: str) -> str:
    """Detect a file's media type from its first bytes, or failing that from its name."""
    if data[128:132] == b"DICM":
        return "application/dicom"
    found = next((kind for beginning, kind in _BEGINNINGS.items() if data.startswith(beginning)), None)
    return found or _BY_NAME.get(name.rsplit(".", 1)[-1].lower(), "application/octet-stream")


def ending_of(media_type: str) -> str:
    """Return the file name extension for a media type."""
    return "json" if media_type.endswith("json") else _ENDINGS.get(media_type, "bin")


def line_of(media_type: str, data: bytes) -> bytes:
    """Format a record as one NDJSON line: JSON without its line breaks, and anything else as a FHIR Binary."""
    if media_type.endswith("json"):
        return data.replace(b"\r", b"").replace(b"\n", b"") + b"\n"
    binary = {"resourceType": "Binary", "contentType": media_type, "data": base64.b64encode(data).decode()}
    return json.dumps(binary).encode() + b"\n"
