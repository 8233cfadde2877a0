"""Generate a ward's day, and compare servers' records by their numbers. This knows nothing of the product."""

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any

Resource = dict[str, Any]
NUMBERS = "urn:example:ward"
TYPES = ("Patient", "Encounter", "Observation")
RESTRICTED = {"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "R"}
_POTASSIUM, _HIV_TEST = "6298-4", "7918-6"


@dataclass(frozen=True)
class Message:
    """One conditional request, with the records that it is meant to leave on the server."""

    method: str
    path: str
    body: Any
    records: Sequence[Resource]
    headers: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Restriction:
    """A patient closes her chart, or somebody labels a result on the server."""

    record: Resource


def name_of(record: Resource) -> str:
    """Return the search that finds a record on any server."""
    return f"{record['resourceType']}?identifier={NUMBERS}|{record['identifier'][0]['value']}"


def by_number(records: Iterable[Resource]) -> dict[str, Resource]:
    """Return a server's records without what it has assigned, and with searches in place of ids. None may be a copy."""
    records = [*records]
    names = {f"{one['resourceType']}/{one['id']}": name_of(one) for one in records}
    assert len({*names.values()}) == len(records), "two records have the same number"
    text = re.sub(r'(?<="reference": ")[^"]+', lambda found: names[found[0]], json.dumps(records))
    return {
        name_of(one): {x: one[x] for x in one.keys() - {"id", "meta"}} | {"labels": one["meta"].get("security", [])}
        for one in json.loads(text)
    }


def patient(number: int) -> Resource:
    return _record("Patient", f"M{number}", name=[{"family": f"Example{number}"}], birthDate=f"{1940 + number}-03-04")


def day(seed: int, beds: int) -> Iterator[Message | Restriction]:
    """Yield admissions, results, corrections and discharges. Every second patient objects during her stay."""
    random = Random(seed)
    stays = [[*_stay(random, number)] for number in range(beds)]
    while stays := [one for one in stays if one]:
        steps = [one.pop(0) for one in random.sample(stays, min(len(stays), random.choice([1, 1, 2])))]
        if len(steps) > 1 and all(isinstance(one, Message) and one.method != "PATCH" for one in steps):
            steps = [_transaction(steps)]
        yield from steps


def stay_in_a_vault(seed: int, patient_search: str) -> Iterator[Message | Restriction]:
    """Yield one stay's messages. A vault has no Patient writes, and its patches must name the chart."""
    for step in _stay(Random(seed), 1, patient_search):
        if isinstance(step, Message) and step.method == "PATCH":
            yield replace(step, path=f"{step.path}&{patient_search.replace('Patient?', 'patient.')}")
        elif isinstance(step, Restriction) or not step.path.startswith("Patient"):
            yield step


def _stay(random: Random, number: int, patient_search: str = "") -> Iterator[Message | Restriction]:
    her = patient(number)
    about = {"subject": {"reference": patient_search or name_of(her)}}
    stay = _record("Encounter", f"V{number}", status="in-progress", **about) | {"class": {"code": "IMP"}}
    yield _update(her)
    yield random.choice([_create, _update])(stay)
    objects_at = random.randrange(3) if number % 2 else None
    for count in range(3):
        if count == objects_at:
            yield Restriction(her)
        code = {"coding": [{"system": "http://loinc.org", "code": random.choice([_POTASSIUM] * 3 + [_HIV_TEST])}]}
        visit = random.choice([{"reference": name_of(stay)}, {"identifier": stay["identifier"][0]}])
        result = _record("Observation", f"L{number}-{count}", status="final", code=code, encounter=visit, **about)
        result["valueQuantity"] = {"value": random.randrange(30, 70) / 10}
        yield random.choice([_create, _update])(result)
        if random.random() < 0.5:
            yield Restriction(result)
        corrected = result | {"status": "corrected", "valueQuantity": {"value": 7.1}}
        yield random.choice([_update(corrected), _new_status(result, "entered-in-error")])
    yield _update(her | {"gender": "female"})
    yield _new_status(stay, "finished")


def _record(kind: str, number: str, **elements: object) -> Resource:
    return {"resourceType": kind, "identifier": [{"system": NUMBERS, "value": number}], **elements}


def _create(record: Resource) -> Message:
    kind, _, condition = name_of(record).partition("?")
    return Message("POST", kind, record, [record], {"If-None-Exist": condition})


def _update(record: Resource) -> Message:
    return Message("PUT", name_of(record), record, [record])


def _new_status(record: Resource, status: str) -> Message:
    patch, headers = (
        [{"op": "replace", "path": "/status", "value": status}],
        {"Content-Type": "application/json-patch+json"},
    )
    return Message("PATCH", name_of(record), patch, [record | {"status": status}], headers)


def _transaction(messages: Sequence[Message]) -> Message:
    entries = [{"resource": one.body, "request": {"method": one.method, "url": one.path}} for one in messages]
    for entry, one in zip(entries, messages, strict=True):
        entry["request"] |= {"ifNoneExist": one.headers["If-None-Exist"]} if one.headers else {}
    bundle = {"resourceType": "Bundle", "type": "transaction", "entry": entries}
    return Message("POST", "", bundle, [one.body for one in messages])
