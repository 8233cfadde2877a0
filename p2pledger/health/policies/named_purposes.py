"""Make a policy about a purpose cover the purposes below it, as a consent does.

A hook sees, in place of the request's purpose, the nearest one that covers it and that the program names. `==`, `!=`,
`in` and table keys therefore all agree, and keep their meaning in Python. The chain does this from protocol version 4
on. Before that, `expansion` writes the same rule into the program.
"""

from collections.abc import Container

from p2pledger.health.consent.purposes import PARENTS, STOPS
from p2pledger.health.deployed import catalogue, keys
from p2pledger.state.view import Values, Writes


def as_named(purpose: str, words: Container[str]) -> str:
    """Return the nearest purpose among a program's words that covers this one, or else this one."""
    code = purpose
    while code not in words:
        if code in STOPS or PARENTS.get(code) not in PARENTS:  # The hierarchy's root is not a purpose.
            return purpose
        code = PARENTS[code]
    return code


def opening_writes(state: Values) -> Writes:
    """Mark the policies and templates that were adopted while a purpose stood only for itself."""
    found = {name: catalogue.deployment_of(name, state) for name in catalogue.decode_names(state.get(keys.LIVE))}
    return {keys.literal(name): one.program for name, one in found.items() if one and one.use != "contract"}


def is_literal(name: str, program: bytes, state: Values) -> bool:
    """Return whether a program must also agree to the request's own purpose, so that the upgrade widens nothing."""
    return state.get(keys.literal(name)) == program
