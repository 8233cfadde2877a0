{{- if (.Values.networkPolicy).enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
spec:
  podSelector:
    matchLabels: {{ include "p2pledger.labels" . }}
  policyTypes: [Ingress]
  ingress:
    {{- range $use, $ports := include "p2pledger.ports" . | fromYaml }}
    - ports:
        {{- range $ports }}
        - {port: {{ . }}}
        {{- end }}
      {{- with index $.Values.networkPolicy $use }}
      from: {{ toJson . }}
      {{- end }}
    {{- end }}
{{- end }}
