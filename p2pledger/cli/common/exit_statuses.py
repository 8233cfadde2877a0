"""Exit statuses: what each one means and what to do. docs/running.md has the table; scripts rely on the numbers."""

from collections.abc import Mapping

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
    OK: "Done, or stopped as asked.",
    FAILURE: "A failure: a full or broken disk, a halted node, a check that found something, a defect. Raise an alarm.",
    USAGE: "Wrong usage, or input that breaks a rule. Correct the call; the message names the value and the rule.",
    UNREACHABLE: "No node answers at the address. Check the address, then the node.",
    REFUSED: "The ledger refuses. Do not repeat the call; look up the code in the message.",
    UNPROVEN: "A proof does not verify. Distrust the file, or the node that sent it.",
    NOT_FOUND: "Not found. Check the id, the organisation and the chain.",
    TRY_LATER: "Not now: busy, catching up, or without a quorum. Try again later.",
    BAD_CONFIG: "A key, the genesis, a setting, a store or the home must not be used. Repair it as the message says.",
    INTERRUPTED: "Interrupted from the keyboard.",
}
