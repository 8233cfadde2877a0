"""Apply a client's patch in the gateway, and refuse with status 400 what `fhir.patching` cannot apply."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from p2pledger.health.fhir.patching import patches
from p2pledger.health.fhir.patching.patches import OPERATIONS_MAX, BadPatch, RecordPatch
from p2pledger.service.http.errors import Fault, RequestError

__all__ = ["OPERATIONS_MAX", "Patch", "require_no_new_flaws"]


class Patch(RecordPatch):
    """A patch that comes from a request."""

    @staticmethod
    def parse(data: bytes) -> "Patch":
        """Parse a patch. Raises RequestError."""
        with _refusing():
            found = RecordPatch.parse(data)
        return Patch(found.operations, found.is_json_patch)

    def applied_to(self, data: bytes, checkpoint: Callable[[], None] = lambda: None) -> bytes:
        """Return a resource after all operations. Raises RequestError."""
        with _refusing():
            return super().applied_to(data, checkpoint)


def require_no_new_flaws(before: bytes, after: bytes) -> None:
    """Raise RequestError if a patch has made a record invalid."""
    with _refusing():
        patches.require_no_new_flaws(before, after)


@contextmanager
def _refusing() -> Iterator[None]:
    try:
        yield
    except BadPatch as error:
        raise RequestError(Fault(400, "invalid", str(error))) from error
