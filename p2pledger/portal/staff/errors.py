"""The errors that the staff consoles show in a way of their own."""

from p2pledger.primitives.errors import Code, Rejected, Unavailable


class Outage(Unavailable):
    """A temporary failure whose message is written for practitioners. Others may have internal addresses."""


class FactorNeeded(Rejected):
    """The person's second factor is too old for breaking the glass. The console offers to sign in again."""

    def __init__(self) -> None:
        super().__init__(Code.E_COSIGNERS, "sign in again with your second factor first")
