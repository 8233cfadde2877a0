"""Find out which participants have consented to a study, and which of them have since withdrawn.

A patient joins a study by granting a research consent to the group that has the study's id. The sponsor keeps the
consent card in a file named after the participant, such as `P-017.json`.
"""

from collections.abc import Mapping
from pathlib import Path

from p2pledger.client.fresh import fresh_state
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.policies import chosen_templates
from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import decode_consent
from p2pledger.health.consent.purposes import covers
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.text import text_of
from p2pledger.wallet.consents import ConsentCard

CARD_BYTES_MAX = 4 * 1024 * 1024


def read_cards(folder: Path, study: bytes) -> dict[str, ConsentCard]:
    """Load the consent cards in a folder, by participant. Raise InvalidInput if one is not for this study."""
    found = {}
    for path in sorted(folder.glob("*.json")):
        with path.open("rb") as file:
            card = ConsentCard.load(text_of(file.read(CARD_BYTES_MAX), path.name, CARD_BYTES_MAX))
        names_study = card.actor is not None and (card.actor.kind, card.actor.handle) == ("group", study)
        if not names_study or not any(covers("HRESCH", purpose) for purpose in card.purposes):
            raise InvalidInput(f"{path} is not a consent to research for this study, group:{study.hex()}")
        found[path.stem] = card
    if not found:
        raise InvalidInput(f"{folder} has no consent cards (PARTICIPANT.json)")
    return found


async def withdrawn(ledger: LedgerClient, cards: Mapping[str, ConsentCard], time_ms: int) -> frozenset[str]:
    """Return the participants whose consent is not in force at `time_ms`, according to proven state.

    Raises ProofError if a card's consent is not on the chain.
    """
    found = set()
    for participant, card in cards.items():
        _, data = await fresh_state(ledger, state_keys.consent(card.pid, card.consent_id))
        if data is None:
            raise ProofError(f"the consent of {participant} is not on the chain; if it is new, try again in a minute")
        consent = decode_consent(data)
        card.check(consent.terms)
        chosen = (await chosen_templates(ledger, card.pid)).get(card.consent_id)
        if not consent.is_in_force(time_ms) or (chosen is not None and chosen.template.status == "retired"):
            found.add(participant)
    return frozenset(found)
