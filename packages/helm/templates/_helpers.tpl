{{- /* `helm upgrade --reuse-values` brings none of the newer defaults, so every template must do without them. */ -}}

{{- define "p2pledger.labels" -}}
{{ include "p2pledger.labelsOf" (list . "node") }}
{{- end }}

{{- /* Takes a list of the root and a key of "p2pledger.ports". The node's labels must not match the other pods. */ -}}
{{- define "p2pledger.labelsOf" -}}
{app.kubernetes.io/name: p2pledger{{ if ne (last .) "node" }}-{{ last . }}{{ end }}, app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}}
{{- end }}

{{- /* The ports of the running services, by kind of pod and by who uses them. Services and NetworkPolicies share this. */ -}}
{{- define "p2pledger.ports" -}}
{{- $hasDatabase := not (empty (include "p2pledger.hasDatabase" .)) }}
{{- $services := ternary "services" "node" $hasDatabase }}
{{- $gateway := ternary "gateway" "node" $hasDatabase }}
{{- $hasMetrics := (.Values.metrics).enabled }}
{{- $observers := ((.Values.settings).observers).listen | default "" }}
{{- $found := dict }}
{{- range list
  (list true "node" "members" "nodes" 7420)
  (list true "node" "members" "clients" 7421)
  (list $observers "node" "members" "observers" (splitList ":" $observers | last | int))
  (list (.Values.vault).enabled $services (ternary "vault" "members" $hasDatabase) "vault" 7423)
  (list (.Values.gateway).enabled $gateway "gateway" "https" 8443)
  (list (.Values.portal).enabled $services "portal" "http" 7428)
  (list (.Values.staff).enabled $services "staff" "http" 7419)
  (list (.Values.adt).enabled $services "adt" "mllp" 2575)
  (list (.Values.scim).enabled $services "scim" "http" 7418)
  (list $hasMetrics "node" "metrics" "node-ops" 7422)
  (list (and $hasMetrics (.Values.vault).enabled) $services "metrics" "vault-ops" 7424)
  (list (and $hasMetrics (.Values.gateway).enabled) $gateway "metrics" "gateway-ops" 7425)
}}
{{- if first . }}{{ $_ := merge $found (dict (index . 1) (dict (index . 2) (dict (index . 3) (index . 4)))) }}{{ end }}
{{- end }}
{{- toYaml $found }}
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
  {{- $isOpen := has $section (list "gateway" "partners" "roles" "services") }}
  {{- range $key, $value := ternary (dict "json" (toJson $values)) $values $isOpen }}
  - name: {{ printf "P2PLEDGER_%s__%s" $section $key | upper }}
    {{- if and (kindIs "map" $value) (ne $key "outgoing") }}
    {{- $pairs := list }}
    {{- range $name, $address := $value }}{{ $pairs = append $pairs (printf "%s=%s" $name $address) }}{{ end }}
    value: {{ join "," $pairs | quote }}
    {{- else }}
    value: {{ ternary $value (toJson $value) (kindIs "string" $value) | quote }}
    {{- end }}
  {{- end }}
  {{- end }}
{{- end }}

{{- /* The same for all but the node. With a database they run on a service folder, which `vault.own_node` marks. */ -}}
{{- define "p2pledger.serviceEnvironment" -}}
{{ include "p2pledger.environment" . }}
  {{- if include "p2pledger.hasDatabase" . }}
  - {name: P2PLEDGER_VAULT__OWN_NODE, value: "{{ .Release.Name }}:7421"}
  {{- include "p2pledger.databaseVariables" (list . "custodian") | indent 2 }}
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

{{- define "p2pledger.pod" -}}
automountServiceAccountToken: false
terminationGracePeriodSeconds: 90
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
securityContext:
  runAsNonRoot: true
  runAsUser: 7420
  runAsGroup: 7420
  fsGroup: 7420
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "p2pledger.container" -}}
image: {{ .Values.image | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- /*
For a service that reads the node's state. LMDB locks out a second reader with the node's process id, which is 1 in every
container. Without a time limit, `timeout` only runs the program as its child and passes signals on.
*/ -}}
{{- define "p2pledger.asChild" -}}
command: [timeout, --foreground, --preserve-status, "0", p2pledger]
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

{{- /* A replica goes on serving until Kubernetes has withdrawn its endpoints. */ -}}
{{- define "p2pledger.serviceContainer" -}}
{{ include "p2pledger.container" . }}
{{- if include "p2pledger.hasDatabase" . }}
lifecycle:
  preStop:
    exec: {command: [sleep, "10"]}
{{- end }}
{{- end }}
