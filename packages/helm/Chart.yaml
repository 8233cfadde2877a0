apiVersion: v2
name: p2pledger
description: One member's p2pledger node, with its home on a volume
type: application
version: 0.1.0  # of this chart; the image in values.yaml decides the version of p2pledger
