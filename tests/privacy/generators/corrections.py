"""Generate updates that change what protects a record. What changes is drawn independently of how it is sent."""

from collections.abc import Iterator
from dataclasses import replace
from random import Random

from tests.privacy.oracle.queries import Search, Update
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import Link
from tests.privacy.oracle.state import State
from tests.privacy.oracle.steps import Ask


def corrections(random: Random, state: State, writer: str, chart: str) -> Iterator[Ask]:
    """Update the ordinary and the sensitive result of a chart, and search for each afterwards. Use a chart once."""
    results = [one for one in state.current.values() if (one.type, one.chart) == ("Observation", chart)]
    ordinary, sensitive = next(x for x in results if not x.label), next(x for x in results if x.label)
    updates = [
        Update(sensitive, flaw="no label"),
        Update(ordinary, new_links=(Link("focus", sensitive.name),)),
        Update(ordinary, new_label="PSY"),
    ]
    for update in random.sample(updates, 2):
        # A body with the stored version is an edited copy, which is allowed to remove a label.
        how = random.choice(["put without version", "put by etag", *["put"] * (update.flaw is None)])
        is_conditional, in_transaction = random.random() < 0.3, random.random() < 0.3
        yield Ask(
            Caller(writer), replace(update, how=how, is_conditional=is_conditional, in_transaction=in_transaction)
        )
        yield Ask(Caller(writer), Search("Observation", chart, (("identifier", update.record.number),)))
