{{- include "p2pledger.deriveValues" . -}}
{{- if (.Values.metrics).serviceMonitor }}
{{- if not .Values.metrics.enabled }}{{ fail "a ServiceMonitor needs ports to scrape; set metrics.enabled" }}{{ end }}
{{- $jobs := dict "node-ops" "p2pledger" "vault-ops" "p2pledger-vault" "gateway-ops" "p2pledger-gateway" }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{ .Values.metrics.labels | default dict | toJson }}
spec:
  selector:
    matchLabels: {app.kubernetes.io/instance: {{ .Release.Name | quote }}, app.kubernetes.io/component: metrics}
  endpoints:
    {{- range include "p2pledger.ports" . | fromYaml }}
    {{- range $name, $_ := .metrics }}
    - port: {{ $name }}
      # The alerting rules in configs/alerts select these job names.
      relabelings: [{targetLabel: job, replacement: {{ index $jobs $name }}}]
    {{- end }}
    {{- end }}
{{- end }}
