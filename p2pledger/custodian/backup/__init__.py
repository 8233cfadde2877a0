"""Back up, restore and repair a vault or a whole member, and hand records over to a successor."""

from p2pledger.moved import names_of

__getattr__ = names_of(__name__)
