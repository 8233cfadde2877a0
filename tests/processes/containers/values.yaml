# Everything that the chart can do, for a consortium with one member.
founded: true
service: LoadBalancer
storageClass: local
imagePullSecrets: [registry]
envSecret: bucket
settings:
  client: {pending_bytes_max: 33554432}
  observers: {listen: "0.0.0.0:7426"}
vault:
  enabled: true
  resources: {requests: {memory: 200Mi}}
gateway:
  enabled: true
  tlsSecret: fhir-tls
  secret: upstream
  settings:
    overlay: {authorization: /run/secrets/gateway/header}
    limits.exports_mib: 2000000
    cors_origins: ["https://app.example.org"]
  ingress: {host: fhir.example.org, className: nginx}
portal:
  enabled: true
  nodes: ["127.0.0.1:7421=City Hospital"]
  extraArgs: ["--vault=127.0.0.1:7423=City Hospital"]
  ingress: {host: portal.example.org, tlsSecret: portal-tls}
metrics: {enabled: true, serviceMonitor: true}
networkPolicy:
  enabled: true
  portal: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: ingress}}}]
