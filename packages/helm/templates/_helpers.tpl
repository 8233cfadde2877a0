{{- /* `helm upgrade --reuse-values` brings none of the newer defaults, so every template must do without them. */ -}}

{{- define "p2pledger.labels" -}}
{app.kubernetes.io/name: p2pledger, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
{{- end }}

{{- /* The ports of the running services, by who uses them. Containers, Services and the NetworkPolicy share this. */ -}}
{{- define "p2pledger.ports" -}}
members:
  nodes: 7420
  clients: 7421
  {{- if (.Values.vault).enabled }}
  vault: 7423
  {{- end }}
  {{- with ((.Values.settings).observers).listen }}
  observers: {{ splitList ":" . | last }}
  {{- end }}
{{- if (.Values.gateway).enabled }}
gateway: {https: 8443}
{{- end }}
{{- if (.Values.portal).enabled }}
portal: {http: 7428}
{{- end }}
{{- if (.Values.staff).enabled }}
staff: {http: 7419}
{{- end }}
{{- if (.Values.adt).enabled }}
adt: {mllp: 2575}
{{- end }}
{{- if (.Values.metrics).enabled }}
metrics:
  node-ops: 7422
  {{- if (.Values.vault).enabled }}
  vault-ops: 7424
  {{- end }}
  {{- if (.Values.gateway).enabled }}
  gateway-ops: 7425
  {{- end }}
{{- end }}
{{- end }}

{{- /* The environment of the services that use the home. Commands that you run in their containers get it too. */ -}}
{{- define "p2pledger.environment" -}}
{{- $settings := dict "p2p" (dict "listen" "0.0.0.0:7420") "client" (dict "listen" "0.0.0.0:7421") "vault" dict }}
{{- with .Values.peers }}{{ $_ := set $settings.p2p "peers" (deepCopy .) }}{{ end }}
{{- if (.Values.vault).enabled }}{{ $_ := set $settings.vault "listen" "0.0.0.0:7423" }}{{ end }}
{{- if (.Values.adt).enabled }}{{ $_ := set $settings "adt" (dict "listen" "0.0.0.0:2575") }}{{ end }}
{{- if (.Values.metrics).enabled }}
{{- $_ := set $settings "ops" (dict "listen" "0.0.0.0:7422" "allow_remote" true) }}
{{- $_ = set $settings.vault "ops_listen" "0.0.0.0:7424" }}
{{- end -}}
env:
  - {name: P2PLEDGER_HOME, value: /var/lib/p2pledger/home}
  {{- range $section, $values := mergeOverwrite $settings (deepCopy (.Values.settings | default dict)) }}
  {{- range $key, $value := $values }}
  - name: {{ printf "P2PLEDGER_%s__%s" $section $key | upper }}
    {{- if kindIs "map" $value }}
    {{- $pairs := list }}
    {{- range $name, $address := $value }}{{ $pairs = append $pairs (printf "%s=%s" $name $address) }}{{ end }}
    value: {{ join "," $pairs | quote }}
    {{- else }}
    value: {{ ternary $value (toJson $value) (kindIs "string" $value) | quote }}
    {{- end }}
  {{- end }}
  {{- end }}
{{- end }}

{{- /* Takes a list of the names of Secrets, some of which may be empty. */ -}}
{{- define "p2pledger.envFrom" -}}
{{- with compact . -}}
envFrom:
  {{- range . }}
  - secretRef: {name: {{ . | quote }}}
  {{- end }}
{{- end }}
{{- end }}

{{- /* One --set option for each value in nested settings. Takes a list of a prefix and the settings. */ -}}
{{- define "p2pledger.setOptions" -}}
{{- $prefix := first . }}
{{- range $key, $value := last . }}
{{- if kindIs "map" $value }}
{{- include "p2pledger.setOptions" (list (printf "%s%s." $prefix $key) $value) }}
{{- else }}
- {{ printf "--set=%s%s=%s" $prefix $key (toJson $value) | quote }}
{{- end }}
{{- end }}
{{- end }}

{{- define "p2pledger.container" -}}
image: {{ .Values.image | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- /* A probe that runs inside the container, because the ops ports are on loopback unless metrics are enabled. */ -}}
{{- define "p2pledger.get" -}}
exec:
  command: [/opt/p2pledger/bin/python, -c, "from urllib.request import urlopen; urlopen('http://127.0.0.1:{{ . }}', timeout=5)"]
timeoutSeconds: 10
{{- end }}

{{- /* Allow an hour for the start. /livez keeps answering while a node compacts its stores. */ -}}
{{- define "p2pledger.alive" -}}
startupProbe:
  {{- include "p2pledger.get" . | nindent 2 }}
  failureThreshold: 360
livenessProbe:
  {{- include "p2pledger.get" . | nindent 2 }}
  failureThreshold: 3
{{- end }}
