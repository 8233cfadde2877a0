{{- include "p2pledger.deriveValues" . -}}
{{- if (.Values.networkPolicy).enabled }}
{{- range $pod, $uses := include "p2pledger.ports" . | fromYaml }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $.Release.Name }}{{ if ne $pod "node" }}-{{ $pod }}{{ end }}
spec:
  podSelector:
    matchLabels: {{ include "p2pledger.labelsOf" (list $ $pod) }}
  policyTypes: [Ingress]
  ingress:
    {{- range $use, $ports := $uses }}
    - ports:
        {{- range $ports }}
        - {port: {{ . }}}
        {{- end }}
      {{- with index $.Values.networkPolicy (ternary "members" $use (eq $use "vault")) }}
      {{- $from := . }}
      {{- if and (include "p2pledger.hasDatabase" $) (has $use (list "members" "vault" "gateway")) }}
      {{- /* Our own pods use these ports too. */}}
      {{- range list "node" "services" "gateway" }}
      {{- $from = append $from (dict "podSelector" (dict "matchLabels" (include "p2pledger.labelsOf" (list $ .) | fromYaml))) }}
      {{- end }}
      {{- end }}
      from: {{ toJson $from }}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}
