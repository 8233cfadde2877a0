"""The custodian service's database, and the dispatcher that authorises requests and routes them to each topic."""
