"""A case while it is being generated."""

from dataclasses import dataclass, field
from random import Random

from tests.privacy.generators.charts import ChartBuilder
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.state import State
from tests.privacy.oracle.steps import Ask, Change, Step, applied


@dataclass
class Script:
    random: Random
    builder: ChartBuilder
    state: State
    """After the steps so far, without what their requests may have written."""
    main: Caller
    """Who sends most of the requests."""
    others: list[Caller]
    steps: list[Step] = field(default_factory=list)

    @property
    def mode(self) -> str:
        return self.state.settings.mode

    @property
    def asks(self) -> list[Ask]:
        """The different requests so far."""
        return [*dict.fromkeys(one for one in self.steps if isinstance(one, Ask))]

    def change(self, change: Change) -> None:
        self.steps.append(change)
        self.state = applied(self.state, change)

    def caller(self) -> Caller:
        return self.main if self.random.random() < 0.62 else self.random.choice(self.others)
