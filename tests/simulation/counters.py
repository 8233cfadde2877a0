"""A contract of one operation and its workload, written against the simulator's interface of release 0.2.0."""

from p2pledger.execution.contract import Outcome
from p2pledger.execution.evidence import ValidatorEvidence
from p2pledger.primitives.codec import Record, decode
from p2pledger.sim import Workload
from p2pledger.sim.application import RegisterApplication


class Count(Record, frozen=True, tag=1):
    units: int


def total(state):
    return int(state.get(b"count") or 0)


class Counter(RegisterApplication):
    def decode(self, operations):
        return decode(tuple[Count | ValidatorEvidence, ...], operations, 1_000)

    def execute(self, operation, call, state):
        count = b"%d" % (total(state) + operation.units)
        return Outcome({b"count": count}, [count])


class Counting(Workload):
    def operations(self, random, round_):
        return [Count(random.randint(1, 5))]


class Bounded(Counting):
    """A workload whose check fails once the count reaches a limit."""

    def __init__(self, application, limit=8):
        super().__init__(application)
        self.limit = limit

    def check(self, state):
        assert total(state) < self.limit
