{{- /* Only the Services for members and ADT can be exposed. The web servers have an Ingress, and metrics stay inside. */ -}}
{{- range $use, $ports := include "p2pledger.ports" . | fromYaml }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}{{ if ne $use "members" }}-{{ $use }}{{ end }}
  labels: {app.kubernetes.io/instance: {{ $.Release.Name | quote }}, app.kubernetes.io/component: {{ $use }}}
spec:
  type: {{ get (dict "members" $.Values.service "adt" ($.Values.adt).service) $use | default "ClusterIP" }}
  {{- if and (eq $use "adt") (has ($.Values.adt).service (list "LoadBalancer" "NodePort")) }}
  externalTrafficPolicy: Local  # Otherwise adt.senders would see the address of a cluster node.
  {{- end }}
  # Peers must be able to reach a node that is not ready, because it needs them to become ready. The other services
  # keep working meanwhile.
  publishNotReadyAddresses: true
  selector: {{ include "p2pledger.labels" $ }}
  ports:
    {{- range $name, $port := $ports }}
    - {name: {{ $name }}, port: {{ $port }}{{ if eq $name "https" }}, appProtocol: https{{ end }}}
    {{- end }}
{{- end }}
