"""Find out which participants have consented to a study, and which of them have since withdrawn.

A patient joins a study by granting a research consent to the group that has the study's id. The sponsor keeps the
consent card in a file named after the participant, such as `P-017.json`.
"""

from collections.abc import Mapping
from pathlib import Path

from p2pledger.client.fresh import fresh_state
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.patients import patient_consents
from p2pledger.client.policies import chosen_templates
from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import decode_consent
from p2pledger.health.consent.evaluator import Reader
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.purposes import covers
from p2pledger.health.consent.rule import ConsentRule
from p2pledger.home.paths import glob
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.text import text_of
from p2pledger.wallet.consents import ConsentCard

CARD_BYTES_MAX = 4 * 1024 * 1024


def read_cards(folder: Path, study: bytes) -> dict[str, ConsentCard]:
    """Load the consent cards in a folder, by participant. Raise InvalidInput if one is not for this study."""
    found = {}
    for path in sorted(glob(folder, "*.json")):
        with path.open("rb") as file:
            card = ConsentCard.load(text_of(file.read(CARD_BYTES_MAX), path.name, CARD_BYTES_MAX))
        names_study = card.actor is not None and (card.actor.kind, card.actor.handle) == ("group", study)
        if not names_study or not any(covers("HRESCH", purpose) for purpose in card.purposes):
            raise InvalidInput(f"{path} is not a consent to research for this study, group:{study.hex()}")
        found[path.stem] = card
    if not found:
        raise InvalidInput(f"{folder} has no consent cards (PARTICIPANT.json)")
    return found


async def withdrawn(
    ledger: LedgerClient, cards: Mapping[str, ConsentCard], time_ms: int, sponsor: bytes | None = None
) -> frozenset[str]:
    """Return the participants whose consent is not in force at `time_ms`, according to proven state.

    With `sponsor`, the id of the member that asks, also return those who have since objected to the study: see
    `objects`. Raises ProofError if a card's consent is not on the chain.
    """
    found = set()
    for participant, card in cards.items():
        _, data = await fresh_state(ledger, state_keys.consent(card.pid, card.consent_id))
        if data is None:
            raise ProofError(f"the consent of {participant} is not on the chain; if it is new, try again in a minute")
        consent = decode_consent(data)
        card.check(consent.terms)
        chosen = (await chosen_templates(ledger, card.pid)).get(card.consent_id)
        is_ended = not consent.is_in_force(time_ms) or (chosen is not None and chosen.template.status == "retired")
        if is_ended or (sponsor and objects(await patient_consents(ledger, card.pid), card, sponsor, time_ms)):
            found.add(participant)
    return frozenset(found)


def objects(held: PatientConsents, card: ConsentCard, sponsor: bytes, time_ms: int) -> bool:
    """Return whether a restriction closes the whole chart to this study, and its consent does not set that aside.

    Restrictions on some records do not count, because they describe the hospital's records and not the study's rows.
    """
    assert card.actor is not None, "`read_cards` accepts only cards that name the study"
    rule, study = ConsentRule.of(held), Reader(card.actor.handle, sponsor, ("researcher",), (card.actor.handle,), False)
    return any(
        denial.is_total and not denial.is_conditional
        for purpose in card.purposes
        if covers("HRESCH", purpose)
        for denial in rule.binding(rule.denials_for(study, purpose, time_ms, card.actor), card.consent_id)
    )
