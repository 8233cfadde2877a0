"""A policy or template: sensitive records open only if two physicians have signed the request."""

from p2pledger.contracts import Access, holds, require


@holds
def signed_by_two(access: Access) -> None:
    if access.is_sensitive:
        require("physician" in access.roles and "physician" in access.cosigner_roles, "two physicians must sign")
