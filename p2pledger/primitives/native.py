"""Choose between a Python function and its faster equivalent in the optional Rust extension (`native/`).

The Python function is the reference. An extension that was built from other sources may lack a function or compute
something else, so each function is tried on a sample before it is used.
"""

from collections.abc import Callable
from typing import Any, TypeVar

from p2pledger import USES_NATIVE

F = TypeVar("F", bound=Callable[..., Any])


def native_or(reference: F, name: str, *sample: Any) -> F:
    """Return the extension's function `name` if it agrees with `reference` on the `sample` call, else `reference`."""
    if not USES_NATIVE:
        return reference
    try:
        import p2pledger_native

        function: F = getattr(p2pledger_native, name)
        found = function(*sample)
    except ImportError, AttributeError, TypeError, ValueError:
        return reference
    return function if repr(found) == repr(reference(*sample)) else reference  # `==` may skip fields.
