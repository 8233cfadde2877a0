{{- /* Only the Service for members can be exposed. Gateway and portal have an Ingress, and metrics stay inside. */ -}}
{{- range $use, $ports := include "p2pledger.ports" . | fromYaml }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}{{ if ne $use "members" }}-{{ $use }}{{ end }}
  labels: {app.kubernetes.io/instance: {{ $.Release.Name | quote }}, app.kubernetes.io/component: {{ $use }}}
spec:
  type: {{ ternary $.Values.service "ClusterIP" (eq $use "members") }}
  # Peers must be able to reach a node that is not ready, because it needs them to become ready. The other services
  # keep working meanwhile.
  publishNotReadyAddresses: true
  selector: {{ include "p2pledger.labels" $ }}
  ports:
    {{- range $name, $port := $ports }}
    - {name: {{ $name }}, port: {{ $port }}{{ if eq $name "https" }}, appProtocol: https{{ end }}}
    {{- end }}
{{- end }}
