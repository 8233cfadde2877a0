"""The SCIM 2.0 server, to which an identity provider pushes its users and groups. It needs the extra `scim`."""
