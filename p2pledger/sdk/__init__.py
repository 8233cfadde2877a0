"""The library for applications: `p2pledger.connect()` for blocking code, and `p2pledger.aio.connect()` for asyncio.

Both are thin faces over the trio client, which runs on a thread of its own (`runner`). What they do is in `session`,
and the HTTP API uses the same code. Names are imported on first use, so that `import p2pledger` stays cheap.
"""

TYPE_CHECKING = False
if TYPE_CHECKING:
    from p2pledger.client.contracts import ContractFault, ContractUpgraded
    from p2pledger.primitives.errors import (
        Code,
        ConfigError,
        Declined,
        InvalidInput,
        P2PLedgerError,
        PeerFault,
        ProofError,
        Refused,
        Rejected,
        StoreError,
        Unavailable,
    )
    from p2pledger.sdk.blocking import Contract, Ledger, connect
    from p2pledger.sdk.results import CallIdReused, CallResult, CallStatus, Event, OutcomeUnknown, RowPage, UnknownCall

_MODULES = {
    **dict.fromkeys(("connect", "Ledger", "Contract"), "sdk.blocking"),
    **dict.fromkeys(("CallResult", "CallStatus", "Event", "RowPage"), "sdk.results"),
    **dict.fromkeys(("CallIdReused", "OutcomeUnknown", "UnknownCall"), "sdk.results"),
    **dict.fromkeys(("Declined", "InvalidInput", "Refused", "Rejected", "Unavailable"), "primitives.errors"),
    **dict.fromkeys(("Code", "ConfigError", "P2PLedgerError"), "primitives.errors"),
    **dict.fromkeys(("PeerFault", "ProofError", "StoreError"), "primitives.errors"),
    **dict.fromkeys(("ContractFault", "ContractUpgraded"), "client.contracts"),
}

__all__ = [
    "CallIdReused",
    "CallResult",
    "CallStatus",
    "Code",
    "ConfigError",
    "Contract",
    "ContractFault",
    "ContractUpgraded",
    "Declined",
    "Event",
    "InvalidInput",
    "Ledger",
    "OutcomeUnknown",
    "P2PLedgerError",
    "PeerFault",
    "ProofError",
    "Refused",
    "Rejected",
    "RowPage",
    "StoreError",
    "Unavailable",
    "UnknownCall",
    "connect",
]

if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        if name not in _MODULES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        import importlib

        return getattr(importlib.import_module(f"p2pledger.{_MODULES[name]}"), name)
