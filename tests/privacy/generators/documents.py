"""Store, submit and fetch documents with their files: here, in a vault, and at the other hospital."""

from dataclasses import replace

from tests.privacy.generators.changes import Changes
from tests.privacy.generators.charts import LABELS
from tests.privacy.generators.script import Script
from tests.privacy.oracle import queries
from tests.privacy.oracle.records import OURS, Chart, Link, Record
from tests.privacy.oracle.steps import Ask, Fail, Store


def add_documents(script: Script, changes: Changes) -> None:
    """Give the main patient documents at each hospital, and read them before and after a change."""
    if script.state.outages:
        script.change(Fail(None))
    charts = [one for one in script.state.charts if one.person == "ann"]
    files = [(chart, file) for chart in charts for file in _store(script, chart)]
    _fetch(script, files)
    if script.mode != "wallet":
        changes.make_one()
        _fetch(script, files)
    if script.mode not in ("at", "wallet") and not script.state.outages:
        _fetch(script, [(charts[0], file) for file in _write(script, charts[0])])


def _file(script: Script, chart: Chart, *, is_sensitive: bool) -> Record:
    """Return a CDA document, or now and then a text with a security label."""
    file = script.builder.new("Binary", chart, script.random.choice(LABELS) if is_sensitive else None)
    return replace(file, labelled_by="document") if script.random.random() < 0.8 else file


def _store(script: Script, chart: Chart) -> list[Record]:
    """Store an ordinary file, a sensitive one, one that a sensitive report has too, and a letter with its content."""
    new, random, records = script.builder.new, script.random, []
    files = [_file(script, chart, is_sensitive=one) for one in (False, True, False)]
    for file in files:
        letter = new("DocumentReference", chart, None, Link("file", file.name))
        records += [replace(file, links=(Link("securityContext", letter.name),) * random.randint(0, 1)), letter]
    records.append(new("DiagnosticReport", chart, random.choice(LABELS), Link("file", files[2].name)))
    records.append(replace(new("DocumentReference", chart, random.choice(LABELS)), labelled_by="document"))
    script.change(Store(tuple(records)))
    return files


def _fetch(script: Script, files: list[tuple[Chart, Record]]) -> None:
    """Search for the documents, perhaps with more rights, and then ask for each file."""
    random, caller = script.random, script.caller()
    finder = random.choice([caller, caller, caller if caller.is_patient else replace(caller, purpose="BTG")])
    for chart in dict.fromkeys(chart for chart, _ in files):
        patient = chart.id if script.mode == "at" else chart.person
        script.steps.append(Ask(finder, queries.Search("DocumentReference", patient)))
    script.steps += [Ask(caller, queries.Read(one.name, wants_content=random.random() < 0.5)) for _, one in files]


def _write(script: Script, chart: Chart) -> list[Record]:
    """Submit a document with its file. Upload one by itself, which somebody then attaches, and one for a secret."""
    assert chart.site == OURS
    new, random, caller = script.builder.new, script.random, script.main
    submitted, uploaded = (_file(script, chart, is_sensitive=random.random() < 0.5) for _ in range(2))
    letter = new("DocumentReference", chart, None, Link("file", submitted.name))
    submitted = replace(submitted, links=(Link("securityContext", letter.name),))
    uploaded = replace(uploaded, links=(Link("securityContext", f"Patient/{chart.id}"),))
    secret = next(
        one
        for one in script.state.records[::-1]
        if one.label and one.type == "DocumentReference" and one.chart == chart.id
    )
    attaching = queries.Create(new("DocumentReference", chart, None, Link("file", uploaded.name)))
    script.steps += [
        Ask(caller, queries.Create(letter, in_transaction=True, file=submitted)),
        Ask(caller, queries.Create(uploaded)),
        Ask(random.choice([caller, script.caller()]), attaching),
        Ask(caller, queries.Create(new("Binary", chart, None, Link("securityContext", secret.name)))),
    ]
    return [submitted, uploaded]
