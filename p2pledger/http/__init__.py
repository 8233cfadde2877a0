"""What the gateway, the portal and the medicines server share: an HTTP server and client, tokens and sign-in.

Nothing here knows about charts or consents.
"""
