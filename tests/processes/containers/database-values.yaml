# Replicas on a database, to add to values.yaml and optional-values.yaml.
database:
  custodian: {url: "postgresql://p2pledger_custodian@database/postgres?sslmode=verify-full", secret: custodian-role}
  gateway: {url: "postgresql://p2pledger_gateway@database/postgres?sslmode=verify-full", secret: gateway-role}
  caSecret: database-ca
settings:
  vault: {store: "s3://records/city", s3_endpoint: "https://bucket:9000"}
vault: {folderSecret: city-services}
gateway:
  folderSecret: city-gateway
  envSecret: bucket
  settings:
    exports: {store: "s3://records/exports", s3_endpoint: "https://bucket:9000"}
portal:
  nodes: ["city:7421=City Hospital"]
networkPolicy:
  members: [{ipBlock: {cidr: 192.0.2.0/24}}]
