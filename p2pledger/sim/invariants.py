"""Say in words what it means when one of the checker's numbered invariants is violated."""

import re

from p2pledger.sim.notation import without_raw_bytes

_FORK = "Honest nodes committed different blocks at the same height"
_DOUBLE_SIGN = "An honest validator signed two conflicting messages"
_DIVERGED = "Honest nodes got different results from the same block"
_LOST = "A node lost or never stored something that it had already acknowledged"
_NOT_ONCE = "A transaction was not executed exactly once, as it was submitted"
_MEMORY = "A node holds more of its peers' messages in memory than the limit allows"
_CRASHED = "An honest node raised an error, halted or sent a malformed message"
_RECOVERY = "A wallet was recovered or frozen against the rules for guardians"

MEANINGS = {
    "1": _FORK,
    "2": "A block does not continue the chain",
    "3": _DOUBLE_SIGN,
    "4": "A validator sent a message before it was safely on disk",
    "5": _NOT_ONCE,
    "6": _DIVERGED,
    "7": "The chain did not make progress after all faults had ended",
    "8": _MEMORY,
    "9": _LOST,
    "12": _CRASHED,
    "I1": _FORK,
    "I2": _NOT_ONCE,
    "I3": "A block was committed without the votes of a quorum",
    "I4": _DOUBLE_SIGN,
    "I5": _LOST,
    "I6": "A node's height, view or time went backwards, or ran ahead of what it had stored",
    "I7": "A client got a receipt that the chain does not bear out",
    "I8": _DIVERGED,
    "I9": "A validator did not resume voting after a machine fault",
    "I10": _MEMORY,
    "I11": "Evidence of a validator's misbehaviour is missing or invalid",
    "I12": _CRASHED,
    "I13": "The healed network needs too many view changes or messages",
    "I14": "A patient's log is wrong, incomplete or cannot be proven",
    "I15": "A lease was closed, counted or vouched for against the rules",
    "I16": "An access expired too early, or not at all",
    "I17": "A node dropped more of its old blocks than its retention policy allows",
    "I18": "The state tree does not have the depth that the members chose",
    "I19": "What a gateway answered during an outage did not reach the patient's log as it should",
    "I20": "An access was allowed or denied against the consents, credentials or policies",
    "I21": "Somebody changed or saw consents or proxies against the rules",
    "I22": "A block's budget of steps was exceeded, or turned away an access without need",
    "I23": "An honest node believed a lie that it should have refused",
    "I24": "An honest validator voted against its own lock, or without a NEW-VIEW of the view's primary",
    "P3": "An invalid block was committed",
    "P9": "A validator voted in a view that it had already left",
    "P11": "A validator sent a view change that its peers cannot accept",
    "P17": "A change of the validator set did not complete",
    "P19": "A validator voted without a complete vote journal",
    "P20": "A restarted validator signed before it had made sure what it signed earlier",
    "P21": "An honest node refused another's message, or could not sync blocks from it",
    "I-1": "A key share was confirmed or released without authorisation",
    "I-2": "A key share was released after the authorisation had ended",
    "I-3": "A record opened with too few key shares, or did not open with enough",
    "I-4": "A key share was released for the wrong record",
    "I-5": "A key share was invalid, or encrypted for somebody other than the reader",
    "I-8": "An access was allowed for a purpose that the consent does not cover",
    "I-9": "A key share was released without being logged and reported",
    "I-10": "A resharing changed the key, or did not replace the old shares",
    "F-01": "An access was allowed by a consent that does not exist",
    "F-02": "An access was allowed beyond the consent's scope",
    "F-03": "An access was allowed outside the consent's period",
    "F-04": "An access was allowed to somebody other than the authorised person",
    "F-05": "A consent was used more often than it allows",
    "F-06": "An access was allowed after the consent had been revoked",
    "F-23": _RECOVERY,
    "F-24": _RECOVERY,
    "F-25": _RECOVERY,
}
"""What a violation means, by the number with which the checker's message starts (`p2pledger.sim.checker`)."""

_NUMBERS = re.compile(r"((?:[A-Z]-?)?\d+(?:, (?:[A-Z]-?)?\d+)*): ")


def numbers_in(message: str) -> tuple[str, ...]:
    """Return the numbers of the invariants with which a message of the checker starts."""
    found = _NUMBERS.match(message)
    return tuple(found[1].split(", ")) if found else ()


def meaning_of(message: str) -> str | None:
    """Return what a message of the checker means, or None if it does not start with a known number."""
    return next((MEANINGS[number] for number in numbers_in(message) if number in MEANINGS), None)


def in_words(message: str) -> str:
    """Return a message of the checker with a first line that says what it means."""
    message, meaning = without_raw_bytes(message), meaning_of(message)
    return message if meaning is None else f"{meaning}\n  invariant {message}"
