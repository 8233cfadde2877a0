"""Generate role limits, and callers with their tokens."""

from dataclasses import replace
from random import Random

from tests.privacy.oracle.readers import SERVICE, Caller, RoleLimits, Scope, patient_herself
from tests.privacy.oracle.records import OURS
from tests.privacy.oracle.state import State

_COMMON_TYPES = ("Observation", "Condition", "DocumentReference", "DiagnosticReport", "Encounter", "MedicationRequest")
_COMMON_TYPES += ("Medication", "Binary", "AllergyIntolerance", "Procedure", "Claim", "Practitioner")


def role_limits(random: Random) -> tuple[tuple[str, RoleLimits], ...]:
    def limits() -> RoleLimits:
        types = ("Patient", *random.sample(_COMMON_TYPES, 7)) if random.random() < 0.4 else ()
        purposes = random.choice([(), (), ("TREAT",), ("HPAYMT", "TREAT")])
        return RoleLimits(types, random.choice([0, 12, 24, 24, 36]), purposes)

    chances = {"nurse": 0.9, SERVICE: 0.6, "physician": 0.12, "auditor": 0.15}
    return tuple((name, limits()) for name, chance in chances.items() if random.random() < chance)


def main_caller(random: Random, state: State) -> Caller:
    """Return somebody who can often see part of a chart."""
    if state.settings.mode == "wallet":
        return patient_herself(state.charts[0].id)
    caller = Caller(random.choice(["dr-weber"] * 4 + ["dr-klein", "nurse-ito", "nurse-ito", SERVICE]))
    if caller.subject == SERVICE:
        caller = replace(caller, scopes=(Scope("system"),))
    if random.random() < 0.12:
        caller = replace(caller, purpose=random.choice(["COC", "HPAYMT", "RECORDMGT"]))
    if random.random() < 0.06:
        caller = replace(caller, token="expiring")
    return narrowed(random, state, caller) if random.random() < 0.3 else caller


def other_caller(random: Random, state: State, main: Caller) -> Caller:
    """Return anybody else, or the same person with another token or purpose."""
    if state.settings.mode == "wallet":
        return replace(main, token=random.choice(["valid", "valid", "expired"]))
    charts = [one.id for one in state.charts if one.site == OURS or state.settings.mode == "at"]
    glass = Caller(random.choice(["dr-weber", "nurse-ito"]), purpose="BTG")
    unready = [replace(glass, has_second_factor=False), replace(glass, gives_reason=False)]
    unready += [replace(glass, subject="dr-klein"), replace(glass, subject="dr-falso")]
    refused = [Caller("dr-away"), Caller("a-stranger"), replace(main, token="expired")]
    refused += [Caller("dr-weber", (Scope(random.choice(["system", "patient"])),)), Caller(SERVICE)]
    unlimited = replace(main, scopes=(Scope(main.scopes[0].context),), patient=None)
    choices = {
        main_caller(random, state): 4,
        narrowed(random, state, unlimited): 4,
        unlimited: 1,
        replace(main, purpose=random.choice(["HPAYMT", "HRESCH", "ETREAT", "RECORDMGT"])): 2,
        patient_herself(random.choice(charts[:1] * 2 + charts)): 2,
        narrowed(random, state, patient_herself(charts[0])): 1,
        glass: 3,
        narrowed(random, state, glass): 1,
        random.choice(unready): 2,
        random.choice(refused): 1,
        Caller("claims-diaz"): 1,
        Caller("researcher-roy", purpose="HRESCH"): 1,
        Caller(random.choice(["auditor-berg", "clerk-rossi"]), purpose=random.choice([None, "HOPERAT", "TREAT"])): 1,
    }
    return random.choices([*choices], [*choices.values()])[0]


def ledger_caller(random: Random, state: State, main: Caller, chart: str) -> Caller:
    """Return somebody who asks for a log or for consents, with or without the right to."""
    if state.settings.mode == "wallet":
        return main
    other = random.choice([one.id for one in state.charts if one.site == OURS])
    auditor, clerk = Caller("auditor-berg"), Caller("clerk-rossi")
    limited = [
        replace(auditor, patient=other),
        replace(clerk, patient=other),
        replace(auditor, scopes=(Scope("user", "Patient"),)),
    ]
    limited.append(
        replace(auditor, scopes=tuple(Scope("user", one, "rs", "laboratory") for one in ("AuditEvent", "Consent")))
    )
    return random.choice(
        [patient_herself(chart)] * 3 + [auditor] * 3 + [patient_herself(other), clerk, main, main, *limited]
    )


def narrowed(random: Random, state: State, caller: Caller) -> Caller:
    """Return the caller with fewer scopes, or with a token for one patient."""
    context, how = caller.scopes[0].context, random.choice(["types", "category", "category", "actions", "patient"])
    types = sorted({one.type for one in state.records} - {"Observation"})
    others = [Scope(context, one) for one in types if one == "Patient" or random.random() < 0.75]
    laboratory = Scope(context, "Observation", "cruds", random.choice(["laboratory", "vital-signs"]))
    if how == "patient" and not caller.is_patient and caller.subject != SERVICE:
        charts = [one.id for one in state.charts if one.site == OURS or state.settings.mode == "at"]
        return replace(
            caller, scopes=(Scope(random.choice(["user", "patient"])),), patient=random.choice(charts[:1] + charts)
        )
    if how == "category":
        reading = [Scope(context, "Observation", "r")] * (random.random() < 0.1)
        return replace(caller, scopes=(laboratory, *reading, *others))
    if how == "actions":
        scopes = (Scope(context, one, random.choice(["r", "s", "rs", "rs"])) for one in ("Observation", *types))
        return replace(caller, scopes=tuple(scopes))
    return replace(caller, scopes=(*others, *[Scope(context, "Observation")] * (random.random() < 0.7 or not others)))
