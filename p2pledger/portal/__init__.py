"""The server side of the portal, a web application that verifies the ledger in the browser.

The browser's sources are in `web/`.
"""
