# A whole hospital that is described by its settings, to add to values.yaml in place of optional-values.yaml.
settings:
  hospital: {issuer: "http://127.0.0.1:8081"}
  gateway: {base: "https://gateway:8443/r4", overlay: {upstream: "http://127.0.0.1:8080/fhir"}}
  adt: {senders: 127.0.0.1, systems: {CITY: "urn:city"}}
  portal: {base: "http://localhost:7428"}
  staff: {base: "http://localhost:7419", operators: [s.meier]}
  notices: {smtp: "127.0.0.1:2525", security: none, sender: notices@example.org}
  backup: {to: /mnt/backup, keys: /mnt/other-site/keys}
vault: {enabled: false}
gateway: {enabled: false}
portal: {enabled: false, nodes: [], extraArgs: []}
backup: {claim: city-backup, keysClaim: city-backup-keys}
