"""Verify the access tokens of an identity provider, and say what their scopes allow."""
