# docs/operate/containers.md explains how to install this chart.
image: p2pledger          # as built from packages/container/Containerfile and pushed to your registry
imagePullSecrets: []      # names of Secrets
founded: false            # while false, the pod idles so that you can create the node's home in it; then set it to true
peers: {}                 # every other member, for example "Lakeside Hospital": "ledger.lakeside.example:7420"
storage: 100Gi            # use a local disk, never a network share. It cannot be changed here later; see the guide
storageClass: ""
service: ClusterIP        # use LoadBalancer or NodePort if other members connect from outside the cluster
resources: {}             # of the node

# Settings as in config.toml, which they override. With a section `hospital`, the other sections switch the services on,
# and the values `enabled`, `nodes` and `extraArgs` below are not needed. For example:
#   hospital: {host: ledger.city.example, issuer: "https://login.city.example"}
#   portal: {base: "https://portal.city.example"}
settings: {}
# A Secret whose keys become environment variables of the node and the vault service, such as AWS_ACCESS_KEY_ID.
envSecret: ""
# Empty: Parallel, which lets an upgrade replace a pod that is not ready, or whatever an existing StatefulSet has.
# Kubernetes cannot change this field. Set OrderedReady if you installed chart 0.1.0 and upgrade with `helm template`.
podManagementPolicy: ""

# With a PostgreSQL database, the services leave the node's pod, and each runs `replicas` times. They then also need a
# bucket in settings.vault.store, and vault.folderSecret and gateway.folderSecret.
database:
  custodian:
    url: ""               # such as postgresql://p2pledger_custodian@db1,db2/p2pledger?sslmode=verify-full; no password
    secret: ""            # a Secret with the key `password`
  gateway:                # the same for the gateways' own role
    url: ""
    secret: ""
  caSecret: ""            # a Secret with the key `ca.crt`, the authority that has issued the server's certificate
replicas: 2
replicaStorage: 10Gi      # for each replica's spool and copy of the database. Like `storage`, it cannot be changed later

# With settings.backup, the vault is audited and the member is backed up at 02:00 UTC.
backup:
  claim: ""               # a PersistentVolumeClaim on another disk, which is mounted at /mnt/backup
  keysClaim: ""           # one at another site and without snapshots, which is mounted at /mnt/other-site
  resources: {}

vault:
  enabled: false
  folderSecret: ""        # with a database: a Secret whose key folder.tgz is the folder from 'vault add-machine'
  resources: {}

gateway:
  enabled: false          # needs the vault service, and the folder that 'p2pledger gateway init' creates
  folderSecret: ""        # with a database: a Secret whose key folder.tgz has that folder's settings and keys
  tlsSecret: ""           # required: a Secret of type kubernetes.io/tls, for the FHIR interface
  secret: ""              # a Secret with credentials for the upstream server; its keys are files in /run/secrets/gateway
  envSecret: ""           # a Secret with environment variables, such as the AWS_* credentials for settings.exports.store
  settings: {}            # these override gateway.toml, for example overlay.authorization: /run/secrets/gateway/header
  resources: {}
  ingress:
    host: ""              # set it to create an Ingress, which serves the certificate in gateway.tlsSecret
    className: ""
    annotations:          # the ingress controller must use HTTPS to reach the gateway
      nginx.ingress.kubernetes.io/backend-protocol: HTTPS

portal:
  enabled: false
  nodes: []               # required: every member's client port, for example "RELEASE:7421=City Hospital" for your own
  extraArgs: []           # further options of 'p2pledger portal serve', such as "--vault=127.0.0.1:7423=City Hospital"
  secret: ""              # a Secret whose keys are files in /run/secrets/portal, such as the file for --outgoing
  resources: {}
  ingress:
    host: ""              # set it to create an Ingress
    tlsSecret: ""         # required with a host: the portal works only over HTTPS
    className: ""
    annotations: {}

# The next three services use the organisation's keys. Put the files that their options name into the home.
staff:
  enabled: false
  extraArgs: []           # required: options of 'p2pledger portal staff serve', such as --base, --issuer and --client-id
  resources: {}
  ingress:
    host: ""              # set it to create an Ingress, which only your internal network should reach
    tlsSecret: ""         # required with a host
    className: ""
    annotations: {}

notices:
  enabled: false          # the portal then offers e-mail notices
  extraArgs: []           # required: options of 'p2pledger portal notices serve': --smtp, --sender and --pages
  envSecret: ""           # a Secret with P2PLEDGER_SMTP_USER and P2PLEDGER_SMTP_PASSWORD
  resources: {}

adt:
  enabled: false          # needs adt.systems, and adt.client_ca or adt.senders, in config.toml or under `settings`
  service: ClusterIP      # use LoadBalancer or NodePort if the interface engine is outside the cluster
  resources: {}

scim:                     # for settings.scim, which needs `proxied: true` behind this Ingress
  ingress:
    host: ""
    tlsSecret: ""
    className: ""
    annotations: {}

metrics:
  enabled: false          # serve health checks and metrics, which have no authentication, to the cluster
  serviceMonitor: false   # create a ServiceMonitor for the Prometheus operator
  labels: {}              # of the ServiceMonitor

# Each list holds the `from` entries of a NetworkPolicy rule. An empty list allows everybody.
networkPolicy:
  enabled: false
  members: []             # who may reach the node and the vault service
  gateway: []
  portal: []              # allow only the ingress controller, because the portal believes its X-Forwarded-For header
  staff: []               # the same
  adt: []
  scim: []
  metrics:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
