# The services that use the organisation's keys beside the node, to add to values.yaml.
settings:
  adt: {senders: 127.0.0.1, systems: {CITY: "urn:city"}}
portal: {secret: outgoing}
staff:
  enabled: true
  extraArgs: ["--base=https://staff.example.org", "--issuer=http://127.0.0.1:8081", --client-id=consoles]
  ingress: {host: staff.example.org, tlsSecret: staff-tls}
notices:
  enabled: true
  envSecret: smtp
  extraArgs: ["--smtp=127.0.0.1:2525", --sender=notices@example.org, "--pages=https://portal.example.org/"]
adt: {enabled: true, service: NodePort}
