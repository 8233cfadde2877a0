"""Each function of the Rust extension agrees with its Python reference, on malformed input too.

Signatures and the state tree are compared in their own tests. Without the extension, these tests cover the fallback.
"""

import sys
from collections.abc import Iterator, Sequence
from hashlib import sha256
from importlib.util import find_spec
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pledger import USES_NATIVE
from p2pledger.chain import receipt, transaction
from p2pledger.node.storage import patches
from p2pledger.primitives import limits, merkle, native
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, Rejected

pytestmark = pytest.mark.slow

KEYS = [bytes([number]) * 32 for number in range(limits.COSIGNERS_MAX + 2)]
NUMBERS = [-1, 2**64 - 1, *(2**bits - less for bits in (0, 7, 8, 16, 32, 63) for less in (0, 1))]


def test_an_installed_extension_passes_every_self_test() -> None:
    """Otherwise the tests below would compare Python with itself. If this fails, run `make native`."""
    chosen = [merkle.hash_each, merkle._fastest_root, transaction._fastest_parse]
    chosen += [patches._fastest_apply, patches._fastest_between, receipt._fastest_results]
    is_expected = USES_NATIVE and find_spec("p2pledger_native") is not None
    assert {one.__module__.startswith("p2pledger_native") for one in chosen} == {is_expected}


@pytest.mark.parametrize(
    "extension",
    [None, SimpleNamespace(), SimpleNamespace(absolute=lambda: 1), SimpleNamespace(absolute=lambda number: number)],
    ids=["not installed", "older", "other arguments", "other result"],
)
def test_python_is_used_when_the_extension_does_not_fit(monkeypatch: pytest.MonkeyPatch, extension: Any) -> None:
    monkeypatch.setattr(native, "USES_NATIVE", True)
    monkeypatch.setitem(sys.modules, "p2pledger_native", extension)
    assert native.native_or(abs, "absolute", -1) is abs


@given(st.binary(max_size=3), st.lists(st.binary(max_size=130), max_size=20), st.sampled_from([1, 67]))
def test_hashes_and_roots_agree(prefix: bytes, items: list[bytes], copies: int) -> None:
    """Leaves may have any length, and may be so many that the GIL is released."""
    items = items * copies
    assert merkle.hash_each(prefix, items) == merkle._hash_each(prefix, items)
    assert merkle.root_of_hashes(items) == merkle._root_of_hashes(items)


UNSIGNED = st.sampled_from([number for number in NUMBERS if number >= 0])
BLOBS = st.binary(max_size=3) | st.sampled_from([255, 256, 65_535, 65_536]).map(bytes)
OUTCOMES = st.tuples(st.sampled_from(KEYS), UNSIGNED, st.lists(BLOBS, max_size=17).map(tuple))


@given(UNSIGNED, st.lists(OUTCOMES, max_size=3), st.dictionaries(BLOBS, st.none() | BLOBS, max_size=17))
def test_receipts_and_effects_leaves_agree(height, outcomes, writes) -> None:
    found = receipt._fastest_results(height, outcomes, writes, receipt._CLASSES)
    assert found == receipt._block_results(height, outcomes, writes)


def test_results_agree_where_numbers_and_arrays_need_longer_encodings() -> None:
    outcomes = [(KEYS[0], 0, (b"",) * 65_536), *[(KEYS[1], 0, ())] * 300]
    writes = {number.to_bytes(2, "little"): b"" for number in range(65_536)}
    found = receipt._fastest_results(1, outcomes, writes, receipt._CLASSES)
    assert found == receipt._block_results(1, outcomes, writes)


@pytest.mark.parametrize("odd", ["text", bytearray(b"x"), 7, None])
@pytest.mark.parametrize("code", [0, -1, True, Code.E_DUP])
def test_results_agree_if_a_contract_returns_other_types(odd, code) -> None:
    """Nodes with and without the extension must compute the same root for a sloppy application too."""
    for events, writes in (((odd,), {}), ((), {b"key": odd})):
        outcomes = [(KEYS[0], code, events)]
        assert receipt.block_results(1, outcomes, writes) == receipt._block_results(1, outcomes, writes)


def wire(
    number: int = 1,
    cosigners: Sequence[bytes] = (),
    surplus: int = 0,
    operations: bytes = b"\x90",
) -> bytes:
    body = encode(("p2pl/tx/1", b"c" * 32, KEYS[0], number, number ^ 1, cosigners, sha256(operations).digest()))
    signatures = [bytes([place]) * 64 for place in range(1 + len(cosigners) + surplus)]
    return encode((signatures, body, operations))


def count_parsed(items: Sequence[bytes]) -> int:
    """Check that both parsers give the same value in every field, and count the items that they accept."""
    found = transaction.parse_each(items)
    for one, reference in zip(found, transaction._parse_each(items), strict=True):
        assert repr(one) == repr(reference)
    return len(found) - found.count(None)


@given(
    st.sampled_from(NUMBERS) | st.integers(0, 2**64 - 1),
    st.lists(st.sampled_from([*KEYS[:4], b"z" * 31, b"z" * 33]), max_size=3),
    st.sampled_from([0, 0, 0, -1, 1]),
    st.binary(max_size=300),
)
def test_parsers_agree_on_any_fields(number: int, cosigners: list[bytes], surplus: int, operations: bytes) -> None:
    count_parsed([wire(number, cosigners, surplus, operations), operations])
    assert count_parsed([wire(number, operations=operations)]) == (0 <= number < 2**63)


def test_parsers_agree_at_the_limits() -> None:
    assert count_parsed([wire(cosigners=KEYS[1 : 1 + count]) for count in range(len(KEYS))]) == len(KEYS) - 1
    assert count_parsed([wire(cosigners=[KEYS[a], KEYS[b]]) for a in range(3) for b in range(3)]) == 1
    near = limits.TRANSACTION_BYTES_MAX - 1_000
    most = near + limits.TRANSACTION_BYTES_MAX - len(wire(operations=bytes(near)))
    assert count_parsed([wire(operations=bytes(size)) for size in (0, 255, 256, most, most + 1)]) == 4


def damaged(data: bytes) -> Iterator[bytes]:
    """Yield every truncation, a surplus byte, and at each position other types and longer encodings of the value."""
    yield data + b"\0"
    longer = {0xC4: [b"\xc5\0", b"\xc6\0\0\0"], 0xC5: [b"\xc6\0\0"], 0xCC: [b"\xcd\0", b"\xd1\0"]}
    longer |= {0xCD: [b"\xce\0\0", b"\xd1"], 0xCE: [b"\xcf\0\0\0\0", b"\xd2"], 0xCF: [b"\xd3"], 0xA9: [b"\xd9\x09"]}
    for at, byte in enumerate(data):
        yield data[:at]
        others = [b"", b"\xc0", b"\xd9", bytes([byte ^ 1]), bytes([0xCC, byte]), bytes([0xDC, 0, byte & 15])]
        yield from (data[:at] + other + data[at + 1 :] for other in others + longer.get(byte, []))


@pytest.mark.parametrize("number", [2**7 - 1, 2**8 - 1, 2**16 - 1, 2**32 - 1, 2**63 - 1])
def test_parsers_agree_on_damaged_and_non_canonical_encodings(number: int) -> None:
    whole = wire(number, KEYS[1:2], operations=bytes(min(number, 256)))
    envelope = transaction.parse(whole).envelope
    items = [
        *damaged(whole),
        *(encode((envelope.signatures, one, envelope.operations)) for one in damaged(envelope.body)),
    ]
    assert 0 < count_parsed(items) < len(items)


def test_parsing_many_reports_the_first_fault() -> None:
    with pytest.raises(Rejected) as raised:
        transaction.parse_all([wire(), wire(surplus=1), b""])
    assert raised.value.code == Code.E_COSIGNERS


ROWS = st.lists(st.sampled_from(KEYS[:3]), max_size=9).map(b"".join)
ANY_ROWS = ROWS | st.sampled_from([b"odd", KEYS[1] * 2_048, KEYS[1] * 2_049])


@given(ANY_ROWS, ANY_ROWS)
def test_patches_agree(old: bytes, new: bytes) -> None:
    patch = patches.patch_between(old, new)
    assert patch == patches._patch_between(old, new)
    assert patch is None or patches.Patch(patch).applied(old) == new


@given(ROWS, ROWS, ANY_ROWS, st.just(b"") | st.binary(max_size=40))
def test_damaged_and_misapplied_patches_agree(old: bytes, new: bytes, row: bytes, junk: bytes) -> None:
    patch = patches.Patch((patches.patch_between(old, new) or b"") + junk)
    try:
        expected = patches._apply_patch(patch, row)
    except ValueError:
        with pytest.raises(ValueError, match="truncated"):
            patch.applied(row)
    else:
        assert patch.applied(row) == expected
