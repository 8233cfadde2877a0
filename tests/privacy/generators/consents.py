"""Generate consents that name what a chart really contains."""

from dataclasses import replace
from random import Random

from tests.privacy.oracle.consents import ANYBODY, CARE, Consent, Selection
from tests.privacy.oracle.readers import STAFF, Caller
from tests.privacy.oracle.records import OURS, THEIRS, Chart
from tests.privacy.oracle.state import State


def permission(random: Random, state: State, chart: Chart, reader: Caller, number: int) -> Consent:
    """Return a permission, which usually applies to this reader."""
    person = _person(random, reader)
    consent = Consent(
        number,
        chart.id,
        reader=random.choice([ANYBODY] * 4 + [OURS] * 8 + [person] * 3 + [THEIRS]),
        purposes=random.choice([CARE] * 9 + [("TREAT",), ("HPAYMT",), ("HRESCH",), ("TREAT", "ETREAT", "HRESCH")]),
        labels=random.choice([(), (), (), (), None, None, ("PSY",), ("ETH", "HIV")]),
    )
    if state.settings.mode == "wallet":  # No member of staff is on the chain there.
        return replace(consent, reader=OURS)
    if is_on_paper(random, state, chart):
        return replace(
            consent, reader=random.choice([OURS, OURS, person]), labels=random.choice([(), None]), on_paper=True
        )
    match random.choice(["plain"] * 5 + ["excludes"] * 6 + ["only", "only", "glass", "psychiatrist"]):
        case "excludes":
            excluded = _excluded(random, state, chart, person)
            is_label = excluded.kind == "label"
            reader_name = OURS if excluded.kind == "person" and consent.reader == person else consent.reader
            return replace(consent, excludes=excluded, labels=None if is_label else consent.labels, reader=reader_name)
        case "only":
            return replace(consent, only=_records(random, state, chart))
        case "glass":
            return replace(consent, forbids_glass=True)
        case "psychiatrist" if chart.person == "bob" or all(one.person != "twin" for one in state.charts):
            return replace(consent, reader=ANYBODY, labels=(), psychiatrist=person)
    return consent


def restriction(random: Random, state: State, chart: Chart, reader: Caller, number: int) -> Consent:
    """Return an objection, a block, or a permission with an exclusion."""
    purposes = random.choice([CARE, ("TREAT",), ("HRESCH",), ("HPAYMT",)])
    if state.settings.mode == "wallet":
        return Consent(number, chart.id, "objection", purposes=purposes)
    if is_on_paper(random, state, chart):
        return Consent(number, chart.id, "objection", purposes=random.choice([(), purposes]), on_paper=True)
    person = _person(random, reader)
    return random.choice(
        [
            Consent(number, chart.id, "objection", purposes=purposes),
            Consent(number, chart.id, "block", random.choice([person, person, OURS, THEIRS]), ()),
            Consent(
                number,
                chart.id,
                reader=random.choice([ANYBODY, OURS]),
                labels=None,
                excludes=_excluded(random, state, chart, person),
            ),
        ]
    )


def is_on_paper(random: Random, state: State, chart: Chart) -> bool:
    """A patient without a wallet claims her chart by signing something. Once it is merged, she does not."""
    return not _has_key(state, chart.id) and (random.random() < 0.7 or any(one.other(chart.id) for one in state.merges))


def may_change(state: State, chart: str) -> bool:
    """The desk records no forms for a chart that is merged with one whose patient has a key."""
    return _has_key(state, chart) or not any(_has_key(state, x) for one in state.merges if (x := one.other(chart)))


def _has_key(state: State, chart: str) -> bool:
    return state.chart(chart).has_wallet or any(one.chart == chart and not one.on_paper for one in state.consents)


def _person(random: Random, reader: Caller) -> str:
    return reader.subject if reader.subject in STAFF and random.random() < 0.75 else "dr-klein"


def _excluded(random: Random, state: State, chart: Chart, person: str) -> Selection:
    labels = [one.label for one in state.records if one.chart == chart.id and one.label] or ["PSY"]
    others = [Selection("label", random.choice([*labels, "R"]))] * 3 + [
        Selection("person", person),
        Selection("purpose", "HPAYMT"),
    ]
    return random.choice(others) if random.random() < 0.35 else _records(random, state, chart)


def _records(random: Random, state: State, chart: Chart) -> Selection:
    own = [one for one in state.current.values() if one.chart == chart.id]
    authors = {name for one in own for name in one.targets("author")}
    authors = {(state.current[name].targets("practitioner") or [name])[0] for name in authors}
    named = [
        one.name for one in own if one.type in ("Observation", "Condition", "DocumentReference", "DiagnosticReport")
    ]
    choices = [Selection("year", "2022"), Selection("record", random.choice(named))] * 2
    choices += [Selection("class", one.type) for one in own if one.type in ("AllergyIntolerance", "Immunization")][:2]
    choices += [Selection("class", "AllergyIntolerance")]
    choices += [
        Selection("visit", one.name) for one in own if one.type == "Encounter" and not one.targets("partOf")
    ] * 4
    return random.choice(choices + [Selection("author", name) for name in sorted(authors)] * 4)
