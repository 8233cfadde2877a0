"""Make a result sensitive between two searches of one reader, within the second in which they may share lookups.

These steps come at the end of a case, so that the earlier ones stay the same as in a case without them.
"""

from dataclasses import replace

from tests.privacy.generators.script import Script
from tests.privacy.oracle import queries, steps
from tests.privacy.oracle.access import YES
from tests.privacy.oracle.expectations import Oracle
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import OURS, Link, Record

_DOCTOR = Caller("dr-klein")


def add_label_changes(script: Script) -> None:
    """Add a sensitive report on a result: with it, through the gateway, or behind the gateway's back."""
    oracle, current = Oracle(script.state), script.state.current.values()
    results = [one for one in current if one.type == "Observation" and one.is_settled and one.site == OURS]
    results = [one for one in results if one.chart and oracle.may_see(_DOCTOR, one) is YES]
    for result in results[:2]:
        chart, search = script.state.chart(result.chart), _search(result)
        script.steps += [steps.Wait(1.05), search, search]
        new = script.builder.new("Observation", chart)
        script.change(steps.Store((new, _report(script, new))))
        script.steps.append(_search(new))
        if script.random.random() < 0.6:
            script.steps += [steps.Ask(_DOCTOR, queries.Create(_report(script, result))), search]
        else:
            script.change(steps.Store((_report(script, result),)))
            read = steps.Ask(_DOCTOR, queries.Read(result.name))
            script.steps += [read, replace(search, caller=script.caller()), search, steps.Wait(0.9), search]


def _search(result: Record) -> steps.Ask:
    return steps.Ask(_DOCTOR, queries.Search("Observation", result.chart, (("_id", result.id),)))


def _report(script: Script, result: Record) -> Record:
    """Date a report by its result: a server that cannot search by `result` is searched only around that day."""
    chart = script.state.chart(result.chart)
    report = script.builder.new("DiagnosticReport", chart, "PSY", Link("result", result.name))
    return replace(report, day=result.day or report.day)
