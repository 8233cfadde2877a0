"""Run an export through the library from reading to filing, and read the result as any FHIR client would."""

import json
from datetime import datetime
from decimal import Decimal
from io import BytesIO

from fhir.resources.R4B.observation import Observation

from p2pledger.applications.vitals.collector import Collector
from p2pledger.applications.vitals.minutes import new_minute
from p2pledger.applications.vitals.observations import observations, proven_minutes
from p2pledger.applications.vitals.samples import read_file

HEADER = "device,code,unit,time,value\n"


def streams_of(export):
    collector = Collector()
    for samples in read_file(BytesIO(export.encode()), "export"):
        collector.add(samples, samples[0].time_ms)
    return collector.close(0)


def records_of(export):
    return valid(observations({"p1": proven_minutes(new_minute(bytes(16), None, streams_of(export), 0))}))


def valid(lines):
    """Parse Observations, checking them with an independent model. R4B's Observation is the same as R4's."""
    records = []
    for line in lines:
        Observation.model_validate_json(line)
        records.append(json.loads(line, parse_float=Decimal))
    return records


def at(text):
    return round(datetime.fromisoformat(text).timestamp() * 1000)


def samples_in(*records):
    """Return (milliseconds, value, unit) of each sample, using only standard elements."""
    found = []
    for record in records:
        start = at(record.get("effectiveDateTime") or record["effectivePeriod"]["start"])
        if "dataAbsentReason" in record:
            found.append((start, None, None))
        elif quantity := record.get("valueQuantity"):
            found.append((start, float(quantity["value"]), quantity.get("code") or quantity.get("unit")))
        else:
            data = record["valueSampledData"]
            unit = data["origin"].get("code") or data["origin"].get("unit")
            for number, word in enumerate(data["data"].split(" ")):
                value = None if word == "E" else float(data["origin"]["value"] + data.get("factor", 1) * Decimal(word))
                found.append((start + number * data["period"], value, None if value is None else unit))
    return found
