"""All decoders by name, and the inputs that once broke one."""

from functools import cache
from pathlib import Path

from tests.generated.fuzz.contracts import contract_decoders
from tests.generated.fuzz.health_records import health_record_decoders
from tests.generated.fuzz.judging import Decoder
from tests.generated.fuzz.papers import paper_decoders
from tests.generated.fuzz.wire import wire_decoders

FOUND = Path(__file__).parent / "found"
"""A file for each defect that was mended: `DECODER-WORD`."""


@cache
def decoders() -> dict[str, Decoder]:
    """Each has a name of its own."""
    every = [*wire_decoders(), *paper_decoders(), *health_record_decoders(), *contract_decoders()]
    found = {decoder.name: decoder for decoder in every}
    assert len(found) == len(every), "two decoders have one name"
    return found


def found_for(name: str) -> list[bytes]:
    """What has broken this decoder."""
    return [path.read_bytes() for path in sorted(FOUND.glob(f"{name}--*"))]
