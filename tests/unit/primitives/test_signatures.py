"""Every way to check signatures comes to the same verdicts: by libsodium, by our own arithmetic, by native code."""

import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from p2pledger.primitives import signatures
from p2pledger.primitives.signatures import Check, cofactored, exact, signature_rule_of, verify
from p2pledger.sim.checker.curve import holds_eightfold
from p2pledger.sim.checker.encoding import holds
from tests.releases.vectors.edwards import add, encode
from tests.releases.vectors.generate_signatures import KEY, POINT, TORSION, digest, signed

CASES = json.loads((Path(__file__).parents[2] / "releases" / "vectors" / "signatures.json").read_text())
WAYS = ["libsodium", "our own", *(["native"] if signatures._native else [])]
KEYS, POINTS = ([encode(add(point, small)) for small in TORSION] for point in (KEY, POINT))
"""With each part of small order that there is."""


@contextmanager
def checked_by(way: str) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        if way != "native":
            patch.setattr(signatures, "_native", None)
        if way == "our own":
            patch.setattr(signatures, "_is_libsodium_exact", lambda: False)
        yield


def good(number: int) -> Check:
    return signed("", KEYS[0], POINTS[0], b"%d" % number)[1:]


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("case", CASES, ids=lambda case: case["name"])
def test_at_the_edges_of_the_curve_signatures_hold_as_they_did_in_release_0_1_0(case: dict[str, str], way: str) -> None:
    public, message, signature = check = tuple(bytes.fromhex(case[name]) for name in ("public", "message", "signature"))
    among = [good(1), check, good(2), check]
    with checked_by(way):
        assert verify(public, message, signature) == case["exact"]
        assert list(exact(among)) == [True, case["exact"], True, case["exact"]]
        assert list(cofactored([check])) == [case["cofactored"]]
        assert list(cofactored(among)) == [True, case["cofactored"], True, case["cofactored"]]


def judged(key: int, point: int, message: bytes, added: bytes) -> tuple[Check, tuple[bool, bool]]:
    """With parts of small order in A and R, and what either rule says: whether these vanish decides the exact one."""
    _, public, _, signature = signed("", KEYS[key], POINTS[point], message)
    small = digest(signature[:32], public, message) * key + point
    return (public, message + added, signature), (not added and small % 8 == 0, not added)


anything = st.tuples(*3 * [st.binary(max_size=70)]).map(lambda check: (check, (False, False)))
made = st.builds(
    judged, st.integers(0, 7), st.integers(0, 7), st.binary(max_size=40), st.sampled_from([b"", b"", b"!"])
)


@pytest.mark.slow
@settings(deadline=None)
@given(st.lists(made | anything, max_size=20))
def test_one_by_one_and_together_every_way_finds_the_same(several: list[tuple[Check, tuple[bool, bool]]]) -> None:
    checks, verdicts = [check for check, _ in several], [verdict for _, verdict in several]
    for way in WAYS:
        with checked_by(way):
            assert list(zip(exact(checks), cofactored(checks), strict=True)) == verdicts, way
            assert [(*exact([one]), *cofactored([one])) for one in checks] == verdicts, way


@pytest.mark.parametrize("case", CASES, ids=lambda case: case["name"])
def test_the_observer_of_simulations_has_come_to_the_same_rules(case: dict[str, str]) -> None:
    check = tuple(bytes.fromhex(case[name]) for name in ("public", "message", "signature"))
    assert (holds(*check), holds_eightfold(*check)) == (case["exact"], case["cofactored"])


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("bad", [{70}, {0, 1, 2, 99}, set(range(0, 100, 3)), set(range(100))], ids=len)
def test_wrong_ones_are_found_among_many(bad: set[int], way: str) -> None:
    several = [good(number) for number in range(100)]
    for number in bad:
        several[number] = (several[number][0], b"another message", several[number][2])
    with checked_by(way):
        assert list(cofactored(several)) == [number not in bad for number in range(100)]


@pytest.mark.slow
def test_verdicts_stay_the_same_when_the_cache_of_decoded_keys_overflows() -> None:
    """About half of all byte strings are points, and the extension keeps 25,000."""
    check, count = good(1), 60_000 if signatures._native else 10
    others = [(sha256(b"%d" % number).digest(), b"", bytes(64)) for number in range(count)]
    assert list(cofactored([check, *others, check])) == [True, *[False] * count, True]
    assert list(cofactored([check, (check[0], b"another message", check[2])])) == [True, False]


def test_the_pinned_libsodium_needs_no_help() -> None:
    assert signatures._is_libsodium_exact()


def test_a_libsodium_that_accepts_other_signatures_is_not_asked(monkeypatch: pytest.MonkeyPatch) -> None:
    """As a later major version may: then one upgraded machine would judge otherwise than the rest of its chain."""
    monkeypatch.setattr(signatures, "_native", None)
    monkeypatch.setattr(signatures, "_libsodium_accepts", lambda check: True)
    signatures._is_libsodium_exact.cache_clear()
    try:
        public, message, signature = good(1)
        assert verify(public, message, signature)
        assert not verify(public, b"another message", signature)
    finally:
        signatures._is_libsodium_exact.cache_clear()


def test_native_code_that_judges_otherwise_is_not_used(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "p2pledger_native", SimpleNamespace(judged=lambda checks, _: [True] * len(checks)))
    assert signatures._native_code() is None


def test_rules_1_keep_the_set_of_their_release() -> None:
    assert signature_rule_of(1) is exact
    assert signature_rule_of(2) is signature_rule_of(3) is cofactored
