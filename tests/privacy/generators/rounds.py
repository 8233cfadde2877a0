"""Generate a round of requests: who asks what, by which way, and which earlier requests come again."""

from collections.abc import Iterator
from dataclasses import replace

from tests.privacy.generators import readers
from tests.privacy.generators.requests import QueryMaker
from tests.privacy.generators.script import Script
from tests.privacy.generators.variants import varied
from tests.privacy.oracle import queries
from tests.privacy.oracle.access import NO
from tests.privacy.oracle.expectations import Oracle
from tests.privacy.oracle.readers import SERVICE, STAFF, Caller, Scope, patient_herself
from tests.privacy.oracle.records import OURS, THEIRS, Record
from tests.privacy.oracle.steps import Ask, Store, Together


def ask(script: Script, new: int, repeated: int, about: Record | None = None) -> None:
    """Add new requests, about this record if one is given, and earlier ones, perhaps by somebody else."""
    random, earlier = script.random, [one for one in script.asks if is_repeatable(one.query)]
    asks = [*_sequels(script, earlier)] if repeated else []
    for one in random.sample(earlier, min(repeated, len(earlier))):
        asks.append(Ask(script.caller(), one.query) if random.random() < 0.2 else one)
    asks += [one for _ in range(new) for one in _new_asks(script, about)]
    searches = [x for x in asks if isinstance(x.query, queries.Search | queries.Everything) and not has_sequel(x.query)]
    if searches and random.random() < 0.25:
        copies = [Ask(script.caller(), one.query) for one in searches[:2]]
        script.steps.append(Together(tuple(dict.fromkeys([*searches[:2], *copies]))))
    script.steps += asks


def take_rare_routes(script: Script) -> None:
    """Ask for a sensitive letter and for somebody else's subscription, by the routes that chance seldom picks."""
    chart, doctor = script.state.charts[0], Caller("dr-klein")
    script.change(Store((script.builder.new("DocumentReference", chart, "ETH"),)))
    script.steps.append(Ask(doctor, queries.Search("DocumentReference", chart.id, method="POST")))
    script.steps += [Ask(doctor, queries.Docref(chart.id, method)) for method in ("GET", "POST")]
    if script.mode != "at":
        script.steps.append(Ask(Caller("auditor-berg"), queries.Subscribe("Consent", chart.id)))
        others = (queries.Subscriptions("GET"), queries.Subscriptions("POST", deletes=True))
        script.steps += [Ask(patient_herself("bob"), one) for one in others]


def has_sequel(query: queries.Query) -> bool:
    """Return whether a query leaves pages or files for later."""
    return isinstance(query, queries.Export) or not getattr(query, "all_pages", True)


def is_repeatable(query: queries.Query) -> bool:
    once = queries.Create | queries.Update | queries.NextPage | queries.Download | queries.Subscribe
    return not isinstance(query, once)


def _sequels(script: Script, earlier: list[Ask]) -> Iterator[Ask]:
    open_ended = [one for one in earlier if has_sequel(one.query)]
    for one in script.random.sample(open_ended, min(len(open_ended), 2)):
        sequel = queries.Download if isinstance(one.query, queries.Export) else queries.NextPage
        narrower = readers.narrowed(script.random, script.state, one.caller) if script.mode != "wallet" else one.caller
        yield Ask(script.random.choice([one.caller] * 6 + [narrower, *script.others[:1]]), sequel(one.query))


def _new_asks(script: Script, about: Record | None) -> Iterator[Ask]:
    random, state, caller = script.random, script.state, script.caller()
    maker, record = QueryMaker(random, state, script.builder), about or _target(script, caller)
    if random.random() < 0.08 and script.mode != "at":
        yield from _ledger_asks(script, maker)
        return
    may_write = not state.outages or not state.settings.in_vault(OURS)
    query = (maker.writing(record) if may_write and random.random() < 0.15 else None) or maker.reading(record)
    if caller.purpose == "BTG" and state.charts[0].has_emergency_summary and random.random() < 0.4:
        query = queries.Summary(state.charts[0].id)
    if isinstance(query, queries.Export) and query.level in ("patients", "system") and random.random() < 0.75:
        caller = caller if caller.subject == SERVICE else Caller(SERVICE, (Scope("system"),))
    is_elsewhere = record.site == THEIRS or state.settings.in_vault(OURS)
    if isinstance(query, queries.Read | queries.History) and is_elsewhere and random.random() < 0.85:
        yield from _locating(script, maker, caller, record)
    yield varied(Ask(caller, query, _way(script, caller, query)), state)


def _locating(script: Script, maker: QueryMaker, caller: Caller, record: Record) -> Iterator[Ask]:
    """Search first, perhaps with more rights, so that the gateway knows where a record is."""
    whole = replace(caller, scopes=(Scope(caller.scopes[0].context),), patient=None)
    finder = caller if caller.is_patient else script.random.choice([caller, whole, replace(whole, purpose="BTG")])
    sources = [record] if record.chart else [x for x in script.state.records if record.name in x.targets() and x.chart]
    if sources:
        yield Ask(finder, queries.Everything(maker.patient_of(sources[0])))


def _ledger_asks(script: Script, maker: QueryMaker) -> Iterator[Ask]:
    random, chart = script.random, script.random.choice(["ann", "ann", "bob"])
    caller, query = readers.ledger_caller(random, script.state, script.main, chart), maker.about_ledger(chart)
    yield Ask(caller, query)
    for _ in range(2 * isinstance(query, queries.Subscribe)):
        other = random.choice([caller, readers.ledger_caller(random, script.state, script.main, chart)])
        yield Ask(other, queries.Subscriptions(random.choice(["GET", "POST"]), deletes=random.random() < 0.3))


def _target(script: Script, caller: Caller) -> Record:
    """Return a record: often one that is hidden in a chart that is open to this caller, for that is the hard case."""
    oracle, records = Oracle(script.state), [*script.state.current.values()]
    hidden = {one.name for one in records if oracle.may_see(caller, one) is NO}
    open_charts = {one.chart for one in records if one.name not in hidden}
    weights = [
        (2.5 if one.name in hidden else 1)
        * (1 if one.chart in open_charts else 0.25)
        * (2.5 if one.type == "Binary" or one.version > 1 else 1)
        * (0.4 if one.members or (one.chart or "").startswith("bob") else 1)
        for one in records
    ]
    return script.random.choices(records, weights)[0]


def _way(script: Script, caller: Caller, query: queries.Query) -> str:
    """Choose how a request is sent: by itself, in a batch, or through the portal."""
    is_read = isinstance(query, queries.Read) and not query.wants_content
    is_search = isinstance(query, queries.Everything) or (isinstance(query, queries.Search) and query.method == "GET")
    fits_batch = is_read or is_search or isinstance(query, queries.History | queries.Summary | queries.Pix)
    if script.mode == "at" or not fits_batch or script.random.random() < 0.78:
        return "http"
    fits_portal = is_search or (is_read and not query.version and not query.is_conditional)
    return "portal" if fits_portal and _may_use_portal(script, caller) and script.random.random() < 0.6 else "batch"


def _may_use_portal(script: Script, caller: Caller) -> bool:
    """The portal has neither scopes nor tokens that expire, and always names a purpose."""
    if script.mode == "wallet" or caller.token != "valid":
        return False
    if caller.is_patient:
        return caller.scopes == (Scope("patient"),)
    is_plain = caller.scopes == (Scope("user"),) and not caller.patient and caller.subject in STAFF.keys() - {SERVICE}
    return is_plain and bool(caller.purpose or Oracle(script.state).purpose(caller) == "TREAT")
