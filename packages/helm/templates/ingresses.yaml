{{- include "p2pledger.deriveValues" . -}}
{{- range $name, $port := dict "gateway" "https" "portal" "http" "staff" "http" "scim" "http" }}
{{- $service := index $.Values $name | default dict }}
{{- if and $service.enabled ($service.ingress).host }}
{{- $ingress := $service.ingress }}
{{- $setting := ternary "gateway.tlsSecret" (printf "%s.ingress.tlsSecret" $name) (eq $name "gateway") }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $.Release.Name }}-{{ $name }}
  annotations: {{ $ingress.annotations | default dict | toJson }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  tls:
    - hosts: [{{ $ingress.host | quote }}]
      secretName: {{ $service.tlsSecret | default $ingress.tlsSecret | required (printf "an Ingress needs a certificate; set %s" $setting) | quote }}
  rules:
    - host: {{ $ingress.host | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: {name: {{ $.Release.Name }}-{{ $name }}, port: {name: {{ $port }}}}
{{- end }}
{{- end }}
