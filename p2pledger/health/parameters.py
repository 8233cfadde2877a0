"""The genesis parameters that the health contracts read, stored in the state."""

from typing import Literal

from p2pledger.chain.genesis import Parameters
from p2pledger.health import state_keys
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.ids import U64
from p2pledger.state.memory import remembered
from p2pledger.state.view import StateView


class HealthParameters(Record, frozen=True):
    """The health application's subset of `chain.genesis.Parameters`. All durations are measured in block time."""

    default_policy: Literal["deny", "basic-normal", "all-normal", "break-glass-only"]
    """What applies to a reader for whom the patient has no consent, as defined by IHE PCF.

    `basic-normal` permits treatment for clinical roles and `all-normal` permits every purpose, in both cases only for
    records that are not sensitive. `deny` and `break-glass-only` permit nothing. Breaking the glass is possible under
    all four.
    """
    break_glass_review_ms: U64
    """The time after an emergency access within which it must be reviewed."""
    break_glass_window_ms: U64
    """The length of the windows in which accesses are counted per organisation and per person."""
    break_glass_alarm_uses: U64
    """The number of emergency accesses by one organisation in one window from which the rate alert can fire."""
    break_glass_alarm_permille: U64
    """The share of emergency accesses, per thousand allowed accesses, from which the rate alert can fire.

    The alert fires when both this threshold and `break_glass_alarm_uses` are reached.
    """
    refusals_window_ms: U64
    """The length of the windows in which a person's denied accesses and failed transactions are counted."""
    refusals_max: U64
    """The number of refusals in one window after which a person's key is turned away with E_QUOTA."""
    erase_decision_ms: U64
    """The time that a custodian has to decide an erasure request. A later decision is marked as late."""
    recovery_delay_min_ms: U64
    """The shortest delay that a patient may choose between the start and the end of a key recovery."""
    recovery_long_ms: U64
    """The minimum delay of a key recovery that cannot be vetoed."""
    freeze_max_ms: U64
    """The longest time for which guardians may freeze a patient's key."""

    def break_glass_window(self, time_ms: int) -> int:
        """Return the number of the access-counting window that contains this block time."""
        return time_ms // self.break_glass_window_ms

    def is_too_often(self, broken: int, accesses: int) -> bool:
        """Return whether `broken` emergency accesses among `accesses` allowed ones reach both alarm thresholds."""
        is_many = broken >= self.break_glass_alarm_uses
        return is_many and 1000 * broken >= self.break_glass_alarm_permille * accesses

    def refusals_window(self, time_ms: int) -> int:
        """Return the number of the refusal-counting window that contains this block time."""
        return time_ms // self.refusals_window_ms


def genesis_writes(parameters: Parameters) -> dict[bytes, bytes | None]:
    """Return the write that stores the health parameters."""
    rules = HealthParameters(
        parameters.default_policy,
        parameters.break_glass_review_ms,
        parameters.break_glass_window_ms,
        parameters.break_glass_alarm_uses,
        parameters.break_glass_alarm_permille,
        parameters.refusals_window_ms,
        parameters.refusals_max,
        parameters.erase_decision_ms,
        parameters.recovery_delay_min_ms,
        parameters.recovery_long_ms,
        parameters.freeze_max_ms,
    )
    return {state_keys.RULES: encode(rules)}


def of(state: StateView) -> HealthParameters:
    """Return the health parameters in force in this state."""
    return _rules(state_keys.RULES, state)


@remembered
def _rules(key: bytes, state: StateView) -> HealthParameters:
    data = state.get(key)
    assert data is not None, "the genesis wrote the rules"
    return decode(HealthParameters, data, 256)
