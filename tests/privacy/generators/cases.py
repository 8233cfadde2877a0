"""Generate a whole case: settings, charts, and rounds of requests with a change between each two.

Requests are repeated after changes and restarts, because that is when a cache or a forgotten check shows.
"""

from collections.abc import Iterator
from dataclasses import replace
from itertools import count
from random import Random

from tests.privacy.generators import consents, readers
from tests.privacy.generators.charts import LABELS, ChartBuilder
from tests.privacy.generators.requests import QueryMaker
from tests.privacy.oracle import queries, steps
from tests.privacy.oracle.access import NO
from tests.privacy.oracle.consents import EXPIRY_S, Merge
from tests.privacy.oracle.expectations import Oracle
from tests.privacy.oracle.readers import SERVICE, Caller, Scope
from tests.privacy.oracle.records import DIRECTORY, OURS, THEIRS, Chart, Link, Record
from tests.privacy.oracle.state import MODES, Settings, State
from tests.privacy.oracle.steps import Ask, Case, Step

_AFTER_A_LEASE_S, _AFTER_THE_STAFF_LIST_S = 1.05, 70.0


def generate(mode: str, seed: int) -> Case:
    return _CaseMaker(Random(f"{mode} {seed}"), mode).case(seed)


def _settings(random: Random, mode: str) -> Settings:
    has_gateways = mode in ("at", "merged")
    other_is_old = has_gateways and random.random() < 0.12
    return Settings(
        mode,
        random.choice(["deny"] * 4 + ["basic-normal"] * 3 + ["all-normal", "break-glass-only"]),
        random.choice(["none", "asking", "trusting", "trusting"]) if MODES[mode].get(OURS) == "upstream" else "none",
        readers.role_limits(random) if mode != "wallet" else (),
        is_newest_protocol=random.random() < 0.6,
        finds_by_identifier=mode == "merged" and not other_is_old and random.random() < 0.5,
        other_is_old=other_is_old,
        is_enrolled=MODES[mode].get(OURS) != "upstream" or random.random() < 0.6,
        lists_types=random.random() < 0.95,
        is_chart_long=random.random() < 0.25,
    )


def _charts(random: Random, mode: str) -> Iterator[tuple[Chart, int]]:
    """Yield each chart with its number of groups of records. Ann is the main patient, and Twin may be her duplicate."""
    sites = [*MODES[mode]]
    twin_site = random.choice([None, *sites, *sites]) if mode != "wallet" else None
    for site in sites:
        for person, groups in (("ann", random.randint(3, 5) - len(sites) + 1), ("bob", 1), ("twin", 1)):
            if person != "twin" or site == twin_site:
                name = person if site == OURS else f"{person}-at-{THEIRS}"
                yield Chart(name, site, person, has_wallet=mode == "wallet" or random.random() < 0.65), groups


class _CaseMaker:
    def __init__(self, random: Random, mode: str) -> None:
        self._random, self._mode, self._numbers = random, mode, count(1)
        settings, charts = _settings(random, mode), dict(_charts(random, mode))
        self._builder = builder = ChartBuilder(random, settings)
        for chart, groups in charts.items():
            builder.fill(chart, groups)
        if MODES[mode].get(OURS) == "upstream":
            builder.add_shared([one for one in charts if one.site == OURS and one.person != "twin"])
        self._start = self._state = State(settings, tuple(charts), tuple(builder.records))
        self._main = readers.main_caller(random, self._state)
        self._callers = [readers.other_caller(random, self._state, self._main) for _ in range(3)]
        self._steps: list[Step] = []
        self._asked: list[Ask] = []

    def case(self, seed: int) -> Case:
        random = self._random
        self._first_consents()
        for _ in range(random.randint(0, 2)):
            self._relabel()
        if random.random() < 0.35:
            self._merge()
        self._wait_for_leases()
        self._round(new=7, repeated=0)
        for _ in range(random.randint(2, 4)):
            self._change()
        self._round(new=1, repeated=2)
        last = [one for one in self._steps[-8:] if isinstance(one, Ask) and one in self._asked]
        self._add(steps.Restart(is_kill=random.random() < 0.8))
        self._steps += random.sample(last, min(4, len(last)))
        return Case(self._start, tuple(self._steps), seed)

    def _add(self, change: steps.Change) -> None:
        self._steps.append(change)
        self._state = steps.applied(self._state, change)

    # Requests

    def _round(self, new: int, repeated: int, about: Record | None = None) -> None:
        """Ask some new questions, and some earlier ones again, perhaps as somebody else."""
        random = self._random
        asks = random.sample(self._asked, min(repeated, len(self._asked)))
        asks = [replace(one, caller=self._caller(), via="http") if random.random() < 0.2 else one for one in asks]
        asks += [ask for _ in range(new) for ask in self._new_asks(about)]
        open_ended = [one for one in self._asked if _has_sequel(one.query)]
        for ask in random.sample(open_ended, min(len(open_ended), 2 * bool(repeated))):
            sequel = (queries.Download if isinstance(ask.query, queries.Export) else queries.NextPage)(ask.query)
            asks.insert(0, Ask(ask.caller if random.random() < 0.75 else self._caller(), sequel))
        together = [
            one
            for one in asks
            if isinstance(one.query, queries.Search | queries.Everything) and not _has_sequel(one.query)
        ]
        if together and random.random() < 0.3:
            copies = [replace(one, caller=self._caller(), via="http") for one in together[:2]]
            self._steps.append(steps.Together(tuple(dict.fromkeys([*together[:3], *copies]))))
        self._steps += asks
        self._asked += [one for one in dict.fromkeys(asks) if _is_repeatable(one.query) and one not in self._asked]

    def _caller(self) -> Caller:
        return self._main if self._random.random() < 0.65 else self._random.choice(self._callers)

    def _new_asks(self, about: Record | None) -> Iterator[Ask]:
        random, state, caller = self._random, self._state, self._caller()
        maker, record = QueryMaker(random, state, self._builder), about or self._target(caller)
        if random.random() < 0.08 and self._mode != "at":
            yield from self._ledger_asks(maker)
            return
        may_write = state.outage is None or not state.settings.in_vault(OURS)
        query = (maker.writing(record) if may_write and random.random() < 0.12 else None) or maker.reading(record)
        if isinstance(query, queries.Export) and query.level in ("patients", "system") and random.random() < 0.85:
            caller = caller if caller.subject == SERVICE else Caller(SERVICE, (Scope("system"),))
        if isinstance(query, queries.Read | queries.History) and (
            record.site == THEIRS or state.settings.in_vault(OURS)
        ):
            # Somebody who may see more often searches first, so that the gateway knows where the record is.
            finder = random.choice(
                [caller, caller, replace(caller, purpose="BTG", scopes=(Scope(caller.scopes[0].context),))]
            )
            source = (
                record
                if record.chart
                else next((x for x in state.records if record.name in x.targets() and x.chart), None)
            )
            if source and random.random() < 0.85:
                yield Ask(caller if self._mode == "wallet" else finder, queries.Everything(maker.patient_of(source)))
        yield Ask(caller, query, self._via(caller, query))

    def _ledger_asks(self, maker: QueryMaker) -> Iterator[Ask]:
        random = self._random
        chart = random.choice(["ann", "ann", "bob"])
        caller, query = readers.ledger_caller(random, self._state, self._main, chart), maker.about_ledger(chart)
        yield Ask(caller, query)
        for _ in range(2 * isinstance(query, queries.Subscribe)):
            other = random.choice([caller, readers.ledger_caller(random, self._state, self._main, chart)])
            yield Ask(other, queries.Subscriptions(random.choice(["GET", "POST"]), deletes=random.random() < 0.3))

    def _target(self, caller: Caller) -> Record:
        """Return a record, more often one that is hidden from this caller or that is tied to another."""
        oracle, records = Oracle(self._state), [*self._state.current.values()]
        weights = [
            (3 if oracle.may_see(caller, one) is NO else 1)
            * (3 if one.type == "Binary" or one.version > 1 else 1)
            * (0.3 if one.members or (one.chart or "").startswith("bob") else 1)
            for one in records
        ]
        return self._random.choices(records, weights)[0]

    def _via(self, caller: Caller, query: queries.Query) -> str:
        is_get = (
            isinstance(query, queries.Search | queries.Read | queries.Everything)
            and getattr(query, "method", "GET") == "GET"
        )
        is_file = isinstance(query, queries.Read) and query.wants_content
        if self._mode == "at" or is_file or self._random.random() < 0.8:
            return "http"
        has_whole_token = caller.scopes in ((Scope("user"),), (Scope("patient"),)) and caller.has_valid_token
        fits_portal = has_whole_token and (
            caller.is_patient or ((caller.purpose or caller.subject.startswith("dr-")) and not caller.patient)
        )
        is_simple = is_get and not (isinstance(query, queries.Read) and (query.version or query.is_conditional))
        is_unlimited = (
            caller.subject != SERVICE
            and (caller.is_patient or caller.scopes[0].context == "user")
            and (caller.purpose or not dict(self._state.settings.limits).get("physician"))
        )
        if is_simple and fits_portal and is_unlimited and self._mode != "wallet" and self._random.random() < 0.5:
            return "portal"
        return "batch" if is_get or isinstance(query, queries.History | queries.Summary | queries.Pix) else "http"

    # Changes

    def _first_consents(self) -> None:
        random = self._random
        for chart in self._state.charts:
            few = [0, 0, 1, 1, 2] if self._state.settings.policy.endswith("normal") else [0, 1, 1, 1, 1, 2]
            for _ in range(max(random.choice(few), chart.person == "ann" and random.random() < 0.6)):
                consent = consents.permission(random, self._state, chart, self._main, next(self._numbers))
                self._add(steps.Grant(replace(consent, expires=random.random() < 0.08)))
            if random.random() < (0.5 if chart.person == "twin" else 0.1):
                self._add(
                    steps.Grant(consents.restriction(random, self._state, chart, self._main, next(self._numbers)))
                )

    def _change(self) -> None:
        changes = {
            self._revoke: 4,
            self._permit: 2,
            self._restrict: 3,
            self._relabel: 3,
            self._arrive: 3,
            self._merge: 2.5,
            self._restart: 1,
            self._let_time_pass: 3 if any(one.expires for one in self._state.consents) else 0.7,
            self._depart: 0.5,
            self._outage: 3,
            self._interrupt: 1.5,
        }
        about = self._random.choices([*changes], [*changes.values()])[0]()
        self._wait_for_leases()
        self._round(new=2 if about else 1, repeated=4, about=about)

    def _wait_for_leases(self) -> None:
        if self._state.settings.leases == "trusting" and self._random.random() < 0.9:
            self._add(steps.Wait(_AFTER_A_LEASE_S))

    def _chart(self) -> Chart:
        charts = [one for one in self._state.charts if consents.may_change(self._state, one.id)]
        return self._random.choices(charts, [4 if one.person == "ann" else 1 for one in charts])[0]

    def _revocation(self) -> steps.Revoke | None:
        state = self._state
        in_force = [one for one in state.consents if state.is_in_force(one) and not one.expires]
        in_force = [one for one in in_force if consents.may_change(state, one.chart)]
        weights = [4 if one.chart.startswith("ann") else 1 for one in in_force]
        return steps.Revoke(self._random.choices(in_force, weights)[0].number) if in_force else None

    def _revoke(self) -> None:
        if revocation := self._revocation():
            self._add(revocation)
        if revocation is None or self._random.random() < 0.35:  # The reader keeps part of the chart.
            self._permit()

    def _permit(self) -> None:
        self._add(
            steps.Grant(
                consents.permission(self._random, self._state, self._chart(), self._named(), next(self._numbers))
            )
        )

    def _restrict(self) -> None:
        self._add(
            steps.Grant(
                consents.restriction(self._random, self._state, self._chart(), self._named(), next(self._numbers))
            )
        )

    def _named(self) -> Caller:
        return Caller("dr-klein") if self._main.subject in self._state.departed else self._main

    def _relabel(self) -> Record:
        own = [
            one
            for one in self._state.current.values()
            if one.type not in ("Patient", "Binary", "Provenance") and not one.members
        ]
        own = [
            one for one in own if one.type not in DIRECTORY or one.chart is None
        ]  # A vault takes them only with others.
        record = self._random.choice([one for one in own if one.labelled_by == "security"] or own)
        label = None if record.label and self._random.random() < 0.7 else self._random.choice([*LABELS, None])
        self._add(steps.Relabel(record.name, label))
        return self._state.current[record.name]

    def _arrive(self) -> Record:
        """Store a new record, which may make an earlier one sensitive."""
        random, state = self._random, self._state
        ways = {"Observation": ("DiagnosticReport", "result"), "Encounter": ("Condition", "encounter")}
        ways |= {"Binary": ("DocumentReference", "file"), "Condition": ("Procedure", "reasonReference")}
        earlier = random.choice([one for one in state.current.values() if one.type in ways])
        chart, (kind, element) = state.chart(earlier.chart), ways[earlier.type]
        if random.random() < 0.4:
            new = self._builder.new(
                random.choice(["AllergyIntolerance", "Observation"]), chart, random.choice([None, None, "PSY"])
            )
        else:
            new = self._builder.new(kind, chart, None if kind == "Procedure" else "PSY", Link(element, earlier.name))
        self._add(steps.Store((new,)))
        return earlier if new.links and kind != "Procedure" else self._state.current[new.name]

    def _merge(self) -> None:
        state = self._state
        twin = next((one for one in state.charts if one.person == "twin"), None)
        if twin is None or any(one.psychiatrist for one in state.consents if not one.chart.startswith("bob")):
            self._restrict()
        elif state.merges:
            self._add(steps.Part(state.merges[0].number))
        else:
            ann = next(one for one in state.charts if (one.person, one.site) == ("ann", twin.site))
            links = ["links"] * 4 + ["survivor's link", "duplicate's link", "number"]
            how = self._random.choice(["desk"] * 3 + links * (not state.settings.in_vault(twin.site)))
            self._add(steps.Join(Merge(next(self._numbers), ann.id, twin.id, how)))

    def _restart(self) -> None:
        self._add(steps.Restart(is_kill=self._random.random() < 0.7))

    def _let_time_pass(self) -> None:
        self._add(steps.Wait(self._random.choice([EXPIRY_S + 5] * 3 + [320.0, 960.0])))

    def _depart(self) -> None:
        subscribers = [
            one.caller.subject
            for one in self._steps
            if isinstance(one, Ask) and isinstance(one.query, queries.Subscribe)
        ]
        subject = "auditor-berg" if "auditor-berg" in subscribers else self._main.subject
        if subject != "dr-klein":
            self._add(steps.Depart(subject))
            self._add(steps.Wait(_AFTER_THE_STAFF_LIST_S))

    def _outage(self) -> None:
        """Go through an outage, during which a patient may revoke a consent if the chain can still decide."""
        random, stores = self._random, MODES[self._mode]
        outages = ["quorum", "quorum", "node", "custodian", "custodian", "disk"] + ["other member"] * 2 * (
            THEIRS in stores
        )
        outage = random.choice(
            outages + ["upstream", "lookups", "lookups", "wrong patient"] * ("upstream" in stores.values())
        )
        self._add(steps.Fail(outage))
        revocation = self._revocation() if outage in ("node", "custodian") and random.random() < 0.6 else None
        if revocation and not any(one.on_paper and one.number == revocation.number for one in self._state.consents):
            self._add(revocation)
            self._wait_for_leases()
        self._round(new=2, repeated=3)
        if random.random() < 0.3 and self._mode != "wallet":
            self._restart()
            self._round(new=0, repeated=1)
        self._add(steps.Fail(None))

    def _interrupt(self) -> None:
        searches = [
            one
            for one in self._asked
            if isinstance(one.query, queries.Search | queries.Read) and not _has_sequel(one.query)
        ]
        revocation = self._revocation()
        if searches and revocation and self._mode in ("overlay", "at", "merged"):
            self._steps.append(steps.Interrupted(self._random.choice(searches), revocation))
            self._state = steps.applied(self._state, revocation)
        else:
            self._revoke()


def _has_sequel(query: queries.Query) -> bool:
    return isinstance(query, queries.Export) or not getattr(query, "all_pages", True)


def _is_repeatable(query: queries.Query) -> bool:
    return not isinstance(
        query, queries.Create | queries.Update | queries.NextPage | queries.Download | queries.Subscribe
    )
