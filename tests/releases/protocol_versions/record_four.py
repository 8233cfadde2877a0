"""Record chains of protocol version 4 into `four.xz`, and put its digest into `test_recordings.py`:

    python -m tests.releases.protocol_versions.record_four

The steps are those of `record_three.py`. The tests of version 4's own rules may begin their chains with version 3, to
leave state for the upgrade, and all other tests begin with version 4. Only release 0.4.0 may record, because a later
recording would hide a changed result.
"""

import sys
from collections.abc import Iterable, Iterator
from itertools import accumulate
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from p2pledger import __version__
from p2pledger.execution import epoch_configs
from p2pledger.health.protocol_versions import four
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import sha256
from tests.releases.protocol_versions import record
from tests.releases.protocol_versions.record_three import play_scenes, run_tests, save, size_of
from tests.releases.protocol_versions.record_two import Recorder
from tests.releases.protocol_versions.replay import Chain, versions_of
from tests.support.ledger.ledger import Ledger

TARGET = Path(__file__).with_name("four.xz")
WHOLE = (
    "test_cancelling_deals.py",
    "test_consent_contracts.py",
    "test_contract_readers.py",
    "test_deal_phase.py",
    "test_deployed_version_two.py",
    "test_emergency_sequences.py",
    "test_enrolment_decisions.py",
    "test_frozen_keys.py",
    "test_holder_rules.py",
    "test_key_changes.py",
    "test_policy_judge.py",
    "test_policy_purposes.py",
    "test_policy_steps.py",
    "test_proxy_endings.py",
    "test_proxy_limits.py",
    "test_proxy_rules.py",
    "test_restriction_details.py",
    "test_restrictions.py",
    "test_share_reports.py",
    "test_shared_ids.py",
    "test_stopped_senders.py",
)
"""The tests of version 4's own rules. All their chains are kept: two cases around a limit can take the same path."""
LANGUAGE_TESTS = ("tests/unit/contracts/test_compatibility.py", "tests/unit/contracts/test_version_two.py")
"""The tests of language version 2, which `programs_on_chain.py` repeats on chains. These are all kept too."""
MISTAKES = ("tests/unit/contracts/test_language.py", "tests/unit/contracts/test_mistakes.py")
"""More programs that the checker refuses."""
OTHER_CHAIN_BYTES_MAX = 24 * 1024
"""Longer chains of the other tests are about limits that `three.xz` has already."""


class FourthRecorder(Recorder):
    """Also follows a copy of a ledger, and turns a test's switch to version 4 into the first block of an epoch."""

    def install(self) -> None:
        super().install()
        run = Ledger.run

        def runs(ledger: Ledger, *transactions: bytes) -> Any:
            if ledger in self.chains and ledger.application is four.RULES:
                _enter_version_four(ledger)
            return run(ledger, *transactions)

        def copies(ledger: Ledger) -> Ledger:
            twin = object.__new__(type(ledger))
            vars(twin).update(vars(ledger))
            self.begin(twin, self.chains[ledger]._replace(blocks=[*self.chains[ledger].blocks]))
            return twin

        Ledger.run, Ledger.__copy__ = runs, copies

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        self.first_rules = 3 if item.path.name in WHOLE else 4

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        items[:] = [item for item in items if item.path.name in WHOLE or not item.get_closest_marker("slow")]


def _enter_version_four(ledger: Any) -> None:
    from tests.support.ledger.members import Members

    present = epoch_configs.present(ledger.height + 1, ledger.state)
    if present.rules == 3:
        ledger.present = present
        ledger.adopted = replace(present, rules=4, epoch=present.epoch + 1, first=ledger.height + 1)
        Members.enter(ledger)


def distinct(chains: Iterable[Chain]) -> Iterator[Chain]:
    """Yield the chains that reach version 4, except those that are only the beginning of another."""
    seen = set()
    for chain in sorted(chains, key=lambda one: -len(one.blocks)):
        beginnings = [*accumulate(map(encode, chain.blocks), lambda a, b: sha256(a + b), initial=chain.genesis)]
        if beginnings[-1] not in seen and 4 in versions_of(chain):
            seen.update(beginnings)
            yield chain


def collect() -> Recorder:
    """Play the scenes and run the tests, and return the recorder with all their chains."""
    recorder = FourthRecorder(first_rules=4, whole_tests=(*WHOLE, *LANGUAGE_TESTS))
    recorder.install()
    from tests.releases.protocol_versions import programs_on_chain, scenes_four  # After `install`, like the tests.

    play_scenes(recorder, 4)
    recorder.first_rules = 3
    programs_on_chain.install()
    for scene in scenes_four.SCENES:
        scene()
    recorder.whole += recorder.chains.values()
    run_tests("not (hypothesis or attack or extended or long)", (*record.TESTS, *LANGUAGE_TESTS, *MISTAKES), [recorder])
    return recorder


def main() -> None:
    if not __version__.startswith("0.4.0"):
        sys.exit("protocol version 4 is closed; its recording can be made only in a checkout of release 0.4.0")
    recorder = collect()
    short = [one for one in recorder.chains.values() if size_of(one) <= OTHER_CHAIN_BYTES_MAX]
    save(TARGET, distinct([*recorder.whole, *short]), recorder.whole)


if __name__ == "__main__":
    main()
