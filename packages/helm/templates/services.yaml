{{- include "p2pledger.deriveValues" . -}}
{{- /* Only the Services for members and ADT can be exposed. The web servers have an Ingress, and metrics stay inside. */ -}}
{{- range $pod, $uses := include "p2pledger.ports" . | fromYaml }}
{{- range $use, $ports := $uses }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}{{ if and (eq $use "metrics") (ne $pod "node") }}-{{ $pod }}{{ end }}{{ if ne $use "members" }}-{{ $use }}{{ end }}
  labels: {app.kubernetes.io/instance: {{ $.Release.Name | quote }}, app.kubernetes.io/component: {{ $use }}}
spec:
  type: {{ get (dict "members" $.Values.service "vault" $.Values.service "adt" ($.Values.adt).service) $use | default "ClusterIP" }}
  {{- if and (eq $use "adt") (has ($.Values.adt).service (list "LoadBalancer" "NodePort")) }}
  externalTrafficPolicy: Local  # Otherwise adt.senders would see the address of a cluster node.
  {{- end }}
  {{- if or (eq $pod "node") (eq $use "metrics") }}
  # Peers must be able to reach a node that is not ready, because it needs them to become ready. The other services in
  # its pod keep working meanwhile, and metrics are needed most then.
  publishNotReadyAddresses: true
  {{- end }}
  selector: {{ include "p2pledger.labelsOf" (list $ $pod) }}
  ports:
    {{- range $name, $port := $ports }}
    - {name: {{ $name }}, port: {{ $port }}{{ if eq $name "https" }}, appProtocol: https{{ end }}}
    {{- end }}
{{- end }}
{{- end }}
