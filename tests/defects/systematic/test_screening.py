"""Batches of explained survivors."""

from tests.defects.systematic import screening
from tests.defects.systematic.mutants import mutants_of


def test_every_mutant_is_in_one_batch_and_no_batch_changes_a_function_twice(monkeypatch) -> None:
    monkeypatch.setattr(screening, "BATCH_MAX", 3)
    mutants = mutants_of("consensus.tally")
    batches = screening.batches(mutants)
    assert sorted(one.name for batch in batches for one in batch) == sorted(one.name for one in mutants)
    assert all(len({one.where for one in batch}) == len(batch) for batch in batches)
    assert max(map(len, batches)) == 3
