"""Who has consented to a study and still does (F-54).

A patient consents to a study by a consent for research whose reader is the group with the study's id. The study has its
card, named after the participant: `P-017.json`.
"""

from collections.abc import Mapping
from pathlib import Path

from p2pledger.client.ledger import LedgerClient
from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import decode_consent
from p2pledger.health.consent.purposes import covers
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.text import text_of
from p2pledger.wallet.consents import ConsentCard

CARD_BYTES_MAX = 4 * 1024 * 1024


def read_cards(folder: Path, study: bytes) -> dict[str, ConsentCard]:
    """Participant to card; raises InvalidInput naming the file that is none, or not for this study."""
    found = {}
    for path in sorted(folder.glob("*.json")):
        with path.open("rb") as file:
            card = ConsentCard.load(text_of(file.read(CARD_BYTES_MAX), path.name, CARD_BYTES_MAX))
        names_study = card.actor is not None and (card.actor.kind, card.actor.handle) == ("group", study)
        if not names_study or not any(covers("HRESCH", purpose) for purpose in card.purposes):
            raise InvalidInput(f"{path} is no consent to research by group:{study.hex()}")
        found[path.stem] = card
    if not found:
        raise InvalidInput(f"{folder} has no consent cards (PARTICIPANT.json)")
    return found


async def withdrawn(ledger: LedgerClient, cards: Mapping[str, ConsentCard], time_ms: int) -> frozenset[str]:
    """Whose consent does not hold now, by proven state. Raises ProofError for a card that the chain does not know."""
    found = set()
    for participant, card in cards.items():
        _, data = await ledger.state(state_keys.consent(card.pid, card.consent_id))
        if data is None:
            raise ProofError(f"the consent of {participant} is not on the chain, or too new: try again in a minute")
        consent = decode_consent(data)
        card.check(consent.terms)
        if not consent.is_in_force(time_ms):
            found.add(participant)
    return frozenset(found)
