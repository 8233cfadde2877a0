apiVersion: v2
name: p2pledger
description: One member of a p2pledger consortium, with its node, vault service, FHIR gateway and portal
type: application
version: 0.4.0  # of this chart; the image in values.yaml decides the version of p2pledger
