"""The custodian service, which acts for an organisation's gateways: it previews access, ingests and enrols staff."""
