"""The exit statuses, with the meaning of each and what to do about it. Scripts rely on the numbers."""

from collections.abc import Mapping

import click

from p2pledger.primitives.errors import (
    Code,
    ConfigError,
    InvalidInput,
    ProofError,
    Refused,
    Rejected,
    Unavailable,
    Unreachable,
    UnusableStore,
)

OK = 0
FAILURE = 1
USAGE = 2
UNREACHABLE = 3
REFUSED = 4
UNPROVEN = 5
NOT_FOUND = 6
TRY_LATER = 75
BAD_CONFIG = 78
INTERRUPTED = 130

ADVICE: Mapping[int, str] = {
    OK: "The command succeeded, or was stopped on request.",
    FAILURE: (
        "Something failed: a disk is full or broken, a node has halted, a check found a problem, or there is a bug. "
        "Raise an alarm."
    ),
    USAGE: "The usage is wrong or the input is invalid. Correct the command; the message names the value and the rule.",
    UNREACHABLE: "No node answers at the address. Check the address, and then whether the node is running.",
    REFUSED: "The ledger refused the request. Retrying will not help; look up the code in the message.",
    UNPROVEN: "A proof is invalid. Do not trust the file, or the node that sent it.",
    NOT_FOUND: "Not found. Check the id, the organisation and the chain.",
    TRY_LATER: "The node is busy or catching up, or the chain has no quorum. Try again later.",
    BAD_CONFIG: "A key, the genesis, a setting, a store or the home is unusable. Repair it as the message says.",
    INTERRUPTED: "Interrupted from the keyboard.",
}


def exit_status(error: BaseException) -> int:
    """Return the exit status for an error. The first matching case wins, so subclasses come before their bases."""
    match error:
        case click.exceptions.Exit():
            return error.exit_code
        case click.UsageError():
            return USAGE
        case KeyboardInterrupt() | click.Abort():
            return INTERRUPTED
        case Refused() | Rejected():
            return {Code.E_NOT_FOUND: NOT_FOUND, Code.E_BUSY: TRY_LATER}.get(error.code, REFUSED)
        case InvalidInput():
            return USAGE
        case ConfigError() | UnusableStore():
            return BAD_CONFIG
        case Unreachable():
            return UNREACHABLE
        case Unavailable():
            return TRY_LATER
        case ProofError():
            return UNPROVEN
        case _:
            return FAILURE
