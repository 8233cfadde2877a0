"""The HTTP server and client, and the token checks, that the gateway, the portal and the medicines server share.

Nothing here knows about charts or consents.
"""
