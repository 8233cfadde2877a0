"""Parse a JSON Patch (RFC 6902) or a FHIRPath Patch, and apply it. What the result may be is the writer's business."""

from base64 import b64decode
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import jsonpatch
import jsonpointer

from p2pledger.health.fhir.patching import exact_json, fhirpath_patch
from p2pledger.health.fhir.patching.fhirpath import BadPath
from p2pledger.health.fhir.patching.patch_work import PatchWork, TooMuchWork
from p2pledger.health.fhir.patching.validation import flaws
from p2pledger.primitives.errors import InvalidInput

OPERATIONS_MAX = 1_000
JSON_PATCH = "application/json-patch+json"
_COPIED_BYTES_MAX = 16 * 1024 * 1024
"""How much a JSON Patch may copy. Each `copy` can double a resource."""
_MALFORMED = (
    f"The body must be a JSON Patch, or a FHIRPath Patch in a Parameters resource, of up to {OPERATIONS_MAX:,} "
    "operations."
)


class BadPatch(InvalidInput):
    """A patch cannot be applied. The message is for its sender, and never quotes the record."""


@dataclass(frozen=True, slots=True)
class RecordPatch:
    """The operations of a patch of either kind."""

    operations: list[Any]
    is_json_patch: bool

    @staticmethod
    def parse(data: bytes) -> "RecordPatch":
        """Parse a patch. In a Bundle, a JSON Patch comes inside a Binary. Raises BadPatch."""
        try:
            found = exact_json.load(data)
            kind = found.get("resourceType") if isinstance(found, dict) else None
            if kind == "Binary" and str(found.get("contentType")).partition(";")[0].strip().lower() == JSON_PATCH:
                found = exact_json.load(b64decode(found.get("data"), validate=True))
        except (ValueError, TypeError) as error:
            raise BadPatch(_MALFORMED) from error
        operations = found.get("parameter", []) if kind == "Parameters" else found
        if not isinstance(operations, list) or len(operations) > OPERATIONS_MAX:
            raise BadPatch(_MALFORMED)
        if kind == "Parameters" and not operations and any(flaws(found)):  # The operations may be misspelt.
            raise BadPatch(_MALFORMED)
        return RecordPatch(operations, is_json_patch=kind != "Parameters")

    @property
    def reads_values(self) -> bool:
        """Whether the patch compares or copies what the record says, and so could be used to read it."""
        if self.is_json_patch:
            return any(isinstance(one, dict) and one.get("op") in ("test", "copy", "move") for one in self.operations)
        parts = (
            x
            for one in self.operations
            if isinstance(one, dict) and isinstance(one.get("part"), list)
            for x in one["part"]
        )
        paths = (one for one in parts if isinstance(one, dict) and one.get("name") == "path")
        return any(isinstance(text, str) and "where" in text for one in paths for text in one.values())

    def applied_to(self, data: bytes, checkpoint: Callable[[], None] = lambda: None) -> bytes:
        """Return a resource after all operations. Raises BadPatch, which never quotes the resource.

        `checkpoint` is called before each operation, and may raise to stop the work.
        """
        resource, copied = exact_json.load(data), 0
        kind, work = resource["resourceType"], PatchWork(len(data))
        for number, operation in enumerate(self.operations, start=1):
            checkpoint()
            try:
                if self.is_json_patch:
                    copied += _copied_size(resource, operation)
                    if copied > _COPIED_BYTES_MAX:
                        raise _failure(number, "the patch copies too much")
                    resource = jsonpatch.JsonPatch([operation]).apply(resource, in_place=True)
                else:
                    fhirpath_patch.apply(resource, operation, work)
            except BadPath as error:
                raise _failure(number, str(error)) from error
            except TooMuchWork as error:
                raise _failure(number, "the patch searches long lists too often; split it, or send a PUT") from error
            except jsonpatch.JsonPatchTestFailed as error:
                raise _failure(number, "its test has failed") from error
            except _JSON_PATCH_ERRORS as error:
                raise _failure(number, "it is malformed, or its path does not exist") from error
            if not isinstance(resource, dict) or resource.get("resourceType") != kind:
                raise _failure(number, "the type of a resource cannot change")
        try:
            return exact_json.dump(resource)
        except ValueError as error:
            raise BadPatch(_MALFORMED) from error


def require_no_new_flaws(before: bytes, after: bytes) -> None:
    """Refuse the result of a patch unless it is valid R4, apart from the flaws that the record had already.

    A server refuses such a patch, but silently drops the element from the update that the gateway makes of it.
    """
    found = Counter(flaws(exact_json.load(after)))
    if found and (new := found - Counter(flaws(exact_json.load(before)))):
        raise BadPatch(f"The patched record would not be valid R4: {next(iter(new))}.")


_JSON_PATCH_ERRORS = (
    *(jsonpatch.JsonPatchException, jsonpointer.JsonPointerException),
    *(AttributeError, TypeError, ValueError, LookupError, RecursionError),
)


def _copied_size(resource: Any, operation: Any) -> int:
    if not isinstance(operation, dict) or operation.get("op") != "copy":
        return 0
    return len(exact_json.dump(jsonpointer.resolve_pointer(resource, operation["from"])))


def _failure(number: int, reason: str) -> BadPatch:
    return BadPatch(f"Operation {number} of the patch cannot be applied: {reason}.")
