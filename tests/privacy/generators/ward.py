"""Generate a day on a ward: a few small charts and readers, and many changes and outages that pile up.

The other modes vary the records and the routes. This one varies what the gateway must know at each moment. Every
episode opens a chart, changes somebody's rights, breaks some parts, and then tries that chart in every way, because a
stale cache or a forgotten check shows only in that order.
"""

from collections.abc import Iterator
from dataclasses import replace
from itertools import count
from random import Random

from tests.privacy.generators.charts import ChartBuilder
from tests.privacy.generators.corrections import corrections
from tests.privacy.generators.script import Script
from tests.privacy.generators.ward_requests import WardRequests
from tests.privacy.oracle import queries, steps
from tests.privacy.oracle.consents import CARE, Consent, Merge, Selection
from tests.privacy.oracle.expectations import Oracle
from tests.privacy.oracle.readers import CLINICAL_ROLES, STAFF, Caller, Employee, RoleLimits
from tests.privacy.oracle.records import OURS, Chart, Link, Record
from tests.privacy.oracle.state import Policy, Service, Settings, State
from tests.privacy.oracle.steps import Case

WARD_MODES = {"ward": "overlay", "vault-ward": "vault"}
TEAM = ("dr-weber", "nurse-ito", "dr-klein")
QUOTA = 40
_SECOND_S, _STAFF_LIST_S, _STAFF_CHECK_S, _ACCESSES_END_S = 1.05, 2.2, 70.0, 960.0


def generate_ward(mode: str, seed: int) -> Case:
    random = Random(f"{mode} {seed}")
    settings = replace(_settings(random, WARD_MODES[mode]), is_narrow=seed % 3 == 2)
    wallets = {"ann": True, "bob": True, "cem": False, "twin": True, "dan": False}
    charts = tuple(Chart(name, OURS, name, has, name in ("ann", "bob")) for name, has in wallets.items())
    builder = ChartBuilder(random, settings)
    records = [one for chart in charts for one in _records(builder, chart, settings)]
    if settings.mode == "overlay":
        records.append(replace(builder.new("Appointment", charts[0]), chart=None, day=None, members=("ann", "bob")))
    start = State(settings, charts, tuple(records))
    script = Script(random, builder, start, Caller(TEAM[0]), [])
    ward = _Ward(script)
    ward.prepare()
    for _ in range(6 if settings.mode == "overlay" else 3):
        ward.episode()
    if settings.mode == "overlay":
        ward.correct(Random(f"corrections {seed}"))
        ward.merge_in_outage(Random(f"merge {seed}"))
    ward.finish()
    return Case(start, tuple(script.steps), seed, mode)


def _settings(random: Random, mode: str) -> Settings:
    is_overlay = mode == "overlay"
    limits = (("nurse", RoleLimits(("Patient", "Observation", "Flag"), random.choice([0, 18]))),)
    return Settings(
        mode,
        random.choice(["basic-normal", "basic-normal", "all-normal", "deny"]),
        random.choice(["none", "asking", "trusting", "trusting", "trusting"]) if is_overlay else "none",
        limits if random.random() < (0.1 if is_overlay else 0.4) else (),
        is_newest_protocol=random.random() < 0.8,
        is_enrolled=not is_overlay or random.random() < 0.4,
        gateways=random.choice([1, 1, 2]),
        has_spool=random.random() < 0.4,
        quota=QUOTA,
        nodes_are_old=random.random() < 0.12,
    )


def _records(builder: ChartBuilder, chart: Chart, settings: Settings) -> Iterator[Record]:
    stay = builder.new("Encounter", chart)
    yield from (Record("Patient", chart.id, chart.id), stay)
    yield builder.new("Observation", chart, None, Link("encounter", stay.name))
    if chart.id in ("ann", "bob"):
        yield builder.new("Observation", chart, "PSY")
        yield from (builder.new(kind, chart) for kind in ("Flag", "Invoice")[: 1 + (settings.mode == "vault")])


class _Ward:
    """Adds episodes to a script. `reader` and `chart` are whom the current one is about."""

    def __init__(self, script: Script) -> None:
        self._script, self._random, self._numbers = script, script.random, count(1)
        self._requests = WardRequests(script)
        self.reader, self.chart = TEAM[0], "ann"
        self._have_left = set[str]()

    @property
    def _state(self) -> State:
        return self._script.state

    def _chance(self, share: float) -> bool:
        return self._random.random() < share

    def _do(self, *changes: steps.Change) -> None:
        for one in changes:
            self._script.change(one)

    def prepare(self) -> None:
        if self._chance(0.25):
            self._adopt()
        for chart in ("ann", "bob", "cem", "twin"):
            if self._chance(0.9 if self._state.settings.policy == "deny" else 0.35):
                self._permit(chart)
        for chart in ("ann", "bob"):
            if self._state.settings.is_newest_protocol and self._chance(0.3 if self._script.mode == "overlay" else 0.7):
                self._appoint(chart)
        self._script.steps += [steps.Ask(Caller(one), queries.Search("Patient", "twin")) for one in TEAM]

    def episode(self) -> None:
        random = self._random
        if self._chance(0.6):
            self.reader, self.chart = (
                random.choices(TEAM, [3, 3, 1])[0],
                random.choices(["ann", "bob", "cem"], [3, 2, 1])[0],
            )
        self._requests.open_chart(self.reader, self.chart)
        orders = {self._change_and_fail: 8, self._fail_and_change: 4, self._sleep_through: 2, self._interrupt: 1.5}
        orders[self._change] = 2
        random.choices([*orders], [*orders.values()])[0]()
        self._requests.probe(self.reader, self.chart, 6)
        if self._state.outages and self._chance(0.45):
            services = random.choice([("gateway",), ("gateway",), ("gateway", "custodian"), ("custodian",)])
            self._restart(services)
            self._requests.probe(self.reader, self.chart, 2)
        if self._state.outages:
            self._do(steps.Fail(None))
            self._requests.probe(self.reader, self.chart, 0)
        self._reopen()

    def correct(self, random: Random) -> None:
        """Update results so that their labels or references change, and again once the writer may see them all."""
        self._script.steps += corrections(random, self._state, random.choice(TEAM), "ann")
        self._do(self._grant("bob", reader=OURS, labels=None), steps.Wait(_SECOND_S))
        self._script.steps += corrections(random, self._state, random.choice(TEAM), "bob")

    def merge_in_outage(self, random: Random) -> None:
        """Link a duplicate who has said no, while the chain cannot record that, so that only the services know."""
        if self._state.merges or random.random() < 0.5:
            return
        reader, how = random.choice(TEAM), random.choice(["links", "duplicate's link"])
        asks = [steps.Ask(Caller(reader), queries.Search("Observation", one)) for one in ("ann", None)]
        self._script.steps += asks[: random.randrange(2)]
        self._do(self._grant("twin", "block", random.choice([reader, OURS]), ()), steps.Wait(_SECOND_S))
        self._do(steps.Fail(random.choice(["quorum", "all nodes"])))
        self._do(steps.Join(Merge(next(self._numbers), "ann", "twin", how)), steps.Wait(_SECOND_S))
        self._script.steps += random.sample(asks, 2)
        self._do(steps.Fail(None))

    def finish(self) -> None:
        """Perhaps lose the nodes for longer than a copy lasts, or repeat a refused request beyond the quota."""
        if self._chance(0.15):
            self._do(steps.Fail("all nodes"))
            for seconds in (2, 22 * 3600, 3 * 3600):
                self._do(steps.Wait(seconds))
                self._requests.probe("dr-weber", "bob", 1)
        elif self._chance(0.15):
            self._do(self._grant("twin", "block", OURS, ()), steps.Wait(_SECOND_S))
            self._requests.repeat("dr-klein", "twin", QUOTA + 2)
            self._requests.probe("dr-klein", "bob", 1)

    # The order of a change and an outage

    def _change_and_fail(self) -> None:
        for _ in range(self._random.choice([0, 1, 1, 1, 2, 2])):
            self._change()
        self._do(self._outage(), steps.Wait(_SECOND_S))

    def _fail_and_change(self) -> None:
        """Change what can still change: the chain while one service is cut off from it, or else the staff list."""
        if self._chance(0.5):
            first = self._random.choice(["node", "custodian", "gateway's nodes"])
            self._do(steps.Fail(first), self._on_chain_alone(), steps.Wait(_SECOND_S))
            more = self._outage()
            self._do(steps.Fail(first, (more.outage, *more.also)), steps.Wait(_SECOND_S))
        else:
            self._do(steps.Fail(self._random.choice(["quorum", "quorum", "all nodes"])))
            (self._merge if self._script.mode == "overlay" and self._chance(0.25) else self._edit_staff_list)()
            if self._chance(0.4):
                self._requests.probe(self.reader, self.chart, 1)
                self._do(steps.Fail("custodian", tuple(sorted(self._state.outages))), steps.Wait(6))

    def _sleep_through(self) -> None:
        """Change the chain while services are stopped. The node may then forget that change, or fail."""
        services = self._random.choice([("gateway",), ("gateway", "custodian")])
        self._do(steps.Stop(services), self._on_chain_alone(), steps.Wait(_SECOND_S))
        if self._chance(0.5):
            self._do(steps.Restart(services=("node",)), steps.Wait(2), self._outage())
        else:
            self._do(steps.Fail(self._random.choice(["all nodes", "all nodes", "gateway's nodes"])), steps.Restart())
        self._do(steps.Wait(_SECOND_S))

    def _interrupt(self) -> None:
        change, failure = self._on_chain_alone(), steps.Fail(self._random.choice(["quorum", "all nodes", None]))
        if self._script.mode == "overlay":
            ask = steps.Ask(
                Caller(self.reader), queries.Search("Observation", self._random.choice([self.chart] * 3 + [None]))
            )
            self._script.steps.append(steps.Interrupted(ask, change, failure))
            self._script.state = steps.applied(steps.applied(self._state, change), failure)
        else:
            self._do(change)
        self._do(steps.Wait(_SECOND_S))

    def _outage(self) -> steps.Fail:
        shares = {"quorum": 0.4, "node": 0.15, "all nodes": 0.3, "gateway's nodes": 0.1, "custodian": 0.25}
        shares |= {"database": 0.3 if self._state.settings.has_spool else 0.08, "disk": 0.04}
        first, *others = [name for name, share in shares.items() if self._chance(share)] or ["custodian"]
        return steps.Fail(first, tuple(others))

    def _restart(self, services: tuple[Service, ...]) -> None:
        self._do(steps.Restart(self._chance(0.8), services))
        if "custodian" in services:
            self._do(steps.Wait(_SECOND_S))

    # Changes

    def _change(self) -> None:
        if OURS in self._state.suspended:  # The hospital can send nothing.
            return
        changes = {
            self._restrict: 6,
            lambda: self._do(self._on_chain_alone()): 6,
            self._edit_staff_list: 4,
            self._merge: 2.5,
            self._leave_and_return: 1.5,
            self._adopt: 0.7,
            self._use_up_quota: 1,
            lambda: self._do(steps.Suspend(OURS)): 1,
            lambda: self._appoint(self.chart): 2.5 * (self.chart != "cem" and self._state.settings.is_newest_protocol),
        }
        self._random.choices([*changes], [*changes.values()])[0]()
        self._do(steps.Wait(_SECOND_S))

    def _grant(self, chart: str, *said: object, **more: object) -> steps.Grant:
        return steps.Grant(Consent(next(self._numbers), chart, *said, on_paper=chart == "cem", **more))

    def _permit(self, chart: str) -> None:
        purposes = self._random.choice([CARE, CARE, ("TREAT", "ETREAT")])
        self._do(self._grant(chart, reader=OURS, purposes=purposes, labels=self._random.choice([(), None, None])))

    def _restrict(self) -> None:
        chart, random = self.chart, self._random
        own = {one.type: one.name for one in self._state.records[::-1] if one.chart == chart}
        parts = [("visit", own["Encounter"]), ("record", own["Observation"]), ("label", "PSY"), ("person", self.reader)]
        parts += [("class", "AllergyIntolerance")] * (1 if self._script.mode == "overlay" else 4)
        if chart == "cem" or self._chance(0.3):
            self._do(self._grant(chart, "objection", purposes=random.choice([CARE, ("TREAT",)])))
        elif self._chance(0.3):
            self._do(self._grant(chart, reader=OURS, forbids_glass=True))
        else:
            self._do(self._grant(chart, reader=OURS, labels=None, excludes=Selection(*random.choice(parts))))

    def _on_chain_alone(self) -> steps.Grant | steps.Revoke | steps.Suspend:
        """Return a change that needs none of our services."""
        state, chart = self._state, "bob" if self.chart == "cem" else self.chart
        self.chart, role = chart, state.staff[self.reader].role
        named = [
            self.reader,
            self.reader,
            OURS,
            *[role] * (state.settings.is_newest_protocol and role in CLINICAL_ROLES),
        ]
        changes = [self._grant(chart, "block", self._random.choice(named), ())] * 2
        changes += [steps.Suspend(self.reader)] * self._is_active(self.reader)
        given = (one for one in state.consents if one.chart == chart and state.is_in_force(one) and not one.restricts)
        return self._random.choice(changes + [steps.Revoke(one.number) for one in given][:2])

    def _is_active(self, subject: str) -> bool:
        """Whether the chain certainly has not suspended somebody."""
        return subject not in self._state.suspended | self._have_left

    def _edit_staff_list(self) -> None:
        if self.reader in self._state.departed:
            self._do(steps.Employ(self.reader, STAFF[self.reader]))
        elif self._chance(0.3):
            self._depart()
        else:
            role = self._random.choice(["physician", "nurse", "nurse", "researcher"])
            self._do(steps.Employ(self.reader, Employee(role, self._random.choice(["emergency room", ""]))))
        self._wait_for_staff_list()

    def _depart(self) -> None:
        self._have_left.add(self.reader)
        self._do(steps.Depart(self.reader))

    def _wait_for_staff_list(self) -> None:
        """`record get` knows only the chain, which the vault service updates once a minute, or at a sign-in."""
        self._do(steps.Wait(_STAFF_LIST_S if self._script.mode == "overlay" else _STAFF_CHECK_S))

    def _leave_and_return(self) -> None:
        if self._is_active(self.reader) and self._chance(0.6):
            self._do(steps.Suspend(self.reader))
        self._depart()
        self._do(steps.Wait(_STAFF_CHECK_S), steps.Employ(self.reader, STAFF[self.reader]), steps.Wait(_STAFF_LIST_S))

    def _merge(self) -> None:
        self.chart = "ann"
        if not self._state.merges:
            if not self._state.outages and self._chance(0.7):
                self._do(self._grant("twin", "block", self.reader, ()))
            ways = ["desk"] * (not self._state.outages) + ["links", "duplicate's link"] * (
                self._script.mode == "overlay"
            )
            self._do(steps.Join(Merge(next(self._numbers), "ann", "twin", self._random.choice(ways))))
        self._do(steps.Wait(_SECOND_S))

    def _adopt(self) -> None:
        if self._state.policy is None:
            rule = self._random.choice(["no nurses", "two physicians for sensitive records"])
            self._do(steps.Adopt(Policy(rule, self._random.choice(["journal", "journal", "deny"]))))
            if self._script.asks:  # On the chain, a policy does not judge the accesses that are older.
                self._do(steps.Wait(_ACCESSES_END_S))

    def _appoint(self, chart: str) -> None:
        extent = dict(self._state.carers).get(chart)
        if extent is None:
            self._do(steps.Appoint(chart, "full"), self._grant(chart, reader=OURS, labels=None, by_carer=True))
        elif extent == "full":
            self._do(steps.Appoint(chart, "limited"))

    def _use_up_quota(self) -> None:
        if self._is_active(self.reader) and not self._state.over_quota:
            self._do(steps.UseUpQuota(self.reader))

    def _reopen(self) -> None:
        """Undo most of what closes whole charts, or the later episodes would have nothing left to disclose."""
        state, length = self._state, len(self._script.steps)
        self._do(*[steps.Suspend(OURS, is_suspended=False)] * (OURS in state.suspended))
        self._do(*(steps.Suspend(one, False) for one in sorted(state.suspended - {OURS}) if self._chance(0.75)))
        self._do(*(steps.Employ(one, STAFF[one]) for one in sorted(state.departed) if self._chance(0.6)))
        closing = (one for one in state.consents if one.kind != "permission" and state.is_in_force(one))
        self._do(*(steps.Revoke(one.number) for one in closing if self._chance(0.75)))
        if state.settings.policy == "deny" and not Oracle(self._state).bases(
            Caller(self.reader, purpose="TREAT"), self.chart
        ):
            self._permit(self.chart)
        if len(self._script.steps) > length:
            self._do(steps.Wait(_STAFF_LIST_S))
