"""The faults of a seed."""

from itertools import chain, islice

from p2pledger.demo.chaos.plan import ALONE, KINDS, faults, moments


def test_a_seed_draws_the_same_faults_again() -> None:
    """What a failed run prints can be repeated."""
    assert list(islice(faults(7, 4), 50)) == list(islice(faults(7, 4), 50))
    assert list(islice(faults(7, 4), 50)) != list(islice(faults(8, 4), 50))


def test_every_kind_comes_before_one_comes_again() -> None:
    """Short runs have as many kinds as they have faults; full disks and wrong clocks never hit two members."""
    drawn = list(islice(faults(7, 4), 10 * len(KINDS)))
    for start in range(0, len(drawn), len(KINDS)):
        assert {fault.kind for fault in drawn[start : start + len(KINDS)]} == set(KINDS)
    assert {len(fault.victims) for fault in drawn if fault.kind in ALONE} == {1}
    assert {len(fault.victims) for fault in drawn} == {1, 2, 4}


def test_two_faults_come_together_to_different_members() -> None:
    """No fault is left out for that, and every short run has some."""
    drawn = list(islice(moments(7, 4), 100))
    assert list(chain(*drawn)) == list(islice(faults(7, 4), sum(map(len, drawn))))
    pairs = [moment for moment in drawn if len(moment) == 2]
    assert len(pairs) > 10
    assert all(set(one.victims).isdisjoint(other.victims) for one, other in pairs)
