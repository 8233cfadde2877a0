"""Whatever bytes come, each decoder gives a value with one spelling, or refuses in its own words, and soon."""

import pytest

from tests.generated.fuzz.decoders import FOUND, decoders, found_for
from tests.generated.fuzz.judging import Decoder, Unsound, judge
from tests.generated.fuzz.search import search

SEED = 1


@pytest.mark.slow
@pytest.mark.parametrize("name", decoders())
def test_no_input_breaks_a_decoder(name: str) -> None:
    """Samples are taken, what once broke it is not, and thousands of changed ones do no harm."""
    decoder = decoders()[name]
    for data in decoder.samples():
        assert judge(decoder, data) == (), "the sample is refused"
    for data in found_for(name):
        judge(decoder, data)
    assert search(decoder, decoder.runs, SEED) > bool(decoder.refusal), "nothing is ever refused"


def test_every_old_find_has_its_decoder() -> None:
    assert {path.name.partition("--")[0] for path in FOUND.iterdir()} <= decoders().keys()


@pytest.mark.parametrize(
    "read",
    [lambda data: data[20], int, lambda data: bytearray(2**40), lambda data: data.lower()],
    ids=["another error", "a second spelling", "much memory", "another value"],
)
def test_what_is_unsound_is_found(read: object) -> None:
    careless = Decoder("careless", read, lambda: [b"12"], "text", ValueError, lambda value: str(value).encode(), True)  # type: ignore[arg-type]
    with pytest.raises(Unsound):
        search(careless, 500, 1)
