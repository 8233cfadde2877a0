{{- /* The services' containers and volumes. They are in the node's pod, or with a database in the pods of replicas.yaml. */ -}}

{{- define "p2pledger.vaultContainer" }}
{{- if (.Values.vault).enabled }}
- name: vault
  {{- include "p2pledger.serviceContainer" . | nindent 2 }}
  {{- include "p2pledger.asChild" . | nindent 2 }}
  args: [vault, serve]
  {{- include "p2pledger.alive" "7424/livez" | nindent 2 }}
  {{- if include "p2pledger.hasDatabase" . }}
  readinessProbe:
    {{- include "p2pledger.get" "7424/readyz" | nindent 4 }}
    periodSeconds: 5
  {{- end }}
  {{- include "p2pledger.serviceEnvironment" . | nindent 2 }}
  {{- include "p2pledger.envFrom" (list .Values.envSecret (and (.Values.settings).notices (.Values.notices).envSecret)) | nindent 2 }}
  ports: [{containerPort: 7423}]
  resources: {{ .Values.vault.resources | default dict | toJson }}
  volumeMounts:
    - {name: home, mountPath: /var/lib/p2pledger}
    - {name: scratch, mountPath: /tmp, subPath: vault}
    {{- if not (include "p2pledger.hasDatabase" .) }}
    {{- include "p2pledger.backupMounts" . | indent 4 }}
    {{- end }}
    {{- include "p2pledger.databaseMounts" (list . "custodian") | indent 4 }}
{{- end }}
{{- end }}

{{- define "p2pledger.gatewayContainer" }}
{{- if (.Values.gateway).enabled }}
{{- if not (.Values.vault).enabled }}{{ fail "the gateway needs the vault service; set vault.enabled" }}{{ end }}
- name: gateway
  {{- include "p2pledger.serviceContainer" . | nindent 2 }}
  args:
    - gateway
    - start
    - /var/lib/p2pledger-gateway
    - --set=listen=0.0.0.0:8443
    - --set=certificate=/run/secrets/tls/tls.crt
    - --set=certificate_key=/run/secrets/tls/tls.key
    {{- if (.Values.metrics).enabled }}
    - --set=ops_listen=0.0.0.0:7425
    - --set=ops_allow_remote=true
    {{- end }}
    {{- include "p2pledger.setOptions" (list "" .Values.gateway.settings) | indent 4 }}
  {{- include "p2pledger.alive" "7425/livez" | nindent 2 }}
  {{- if include "p2pledger.hasDatabase" . }}
  # Not /readyz, which would take all gateways out when a service fails that they can do without for a while.
  readinessProbe:
    {{- include "p2pledger.get" "7425/livez" | nindent 4 }}
    periodSeconds: 5
  env:
    {{- include "p2pledger.databaseVariables" (list . "gateway") | indent 4 }}
  {{- end }}
  {{- include "p2pledger.envFrom" (list .Values.gateway.envSecret) | nindent 2 }}
  ports: [{containerPort: 8443}]
  resources: {{ .Values.gateway.resources | default dict | toJson }}
  # The gateway gets its own folder, and none of the organisation's keys.
  volumeMounts:
    - {name: home, mountPath: /var/lib/p2pledger-gateway, subPath: gateway}
    - {name: scratch, mountPath: /tmp, subPath: gateway}
    {{- include "p2pledger.databaseMounts" (list . "gateway") | indent 4 }}
    - {name: gateway-tls, mountPath: /run/secrets/tls, readOnly: true}
    {{- if .Values.gateway.secret }}
    - {name: gateway-secret, mountPath: /run/secrets/gateway, readOnly: true}
    {{- end }}
{{- end }}
{{- end }}

{{- define "p2pledger.otherContainers" }}
{{- if (.Values.portal).enabled }}
- name: portal
  {{- include "p2pledger.serviceContainer" . | nindent 2 }}
  args:
    - portal
    - serve
    - --listen=0.0.0.0:7428
    - --genesis=/run/genesis
    {{- if (.Values.settings).portal }}
    - --folder=/var/lib/p2pledger-portal
    {{- end }}
    {{- if (.Values.portal.ingress).host }}
    - --proxied
    {{- end }}
    {{- if (.Values.notices).enabled }}
    - --notices=http://127.0.0.1:7429
    {{- end }}
    {{- range .Values.portal.nodes | default (list) }}
    {{- if and (include "p2pledger.hasDatabase" $) (hasPrefix "127.0.0.1:" .) }}
    {{- fail (printf "with a database, the portal is not in the node's pod; set portal.nodes with %s:7421 instead of 127.0.0.1:7421" $.Release.Name) }}
    {{- end }}
    - {{ printf "--node=%s" . | quote }}
    {{- else }}
    {{- if not (.Values.settings).portal }}{{ fail "the portal needs nodes to connect to; set portal.nodes" }}{{ end }}
    {{- end }}
    {{- range .Values.portal.extraArgs }}
    - {{ . | quote }}
    {{- end }}
  {{- include "p2pledger.alive" "7428/ledger.json" | nindent 2 }}
  ports: [{containerPort: 7428}]
  resources: {{ .Values.portal.resources | default dict | toJson }}
  # The portal faces the public, so it gets its folder, the genesis and nothing else.
  volumeMounts:
    - {name: home, mountPath: /run/genesis, subPath: home/genesis, readOnly: true}
    {{- if (.Values.settings).portal }}
    - {name: home, mountPath: /var/lib/p2pledger-portal, subPath: portal, readOnly: true}
    {{- end }}
    {{- if .Values.portal.secret }}
    - {name: portal-secret, mountPath: /run/secrets/portal, readOnly: true}
    {{- end }}
{{- end }}
{{- if and (.Values.staff).enabled (or (not (.Values.settings).staff) .Values.settings.staff.own_process) }}
- name: staff
  {{- include "p2pledger.serviceContainer" . | nindent 2 }}
  {{- include "p2pledger.asChild" . | nindent 2 }}
  args:
    - portal
    - staff
    - serve
    - --listen=0.0.0.0:7419
    {{- if (.Values.staff.ingress).host }}
    - --proxied
    {{- end }}
    {{- range .Values.staff.extraArgs | default (list) }}
    - {{ . | quote }}
    {{- else }}
    {{- if not (.Values.settings).staff }}{{ fail "the staff consoles need an identity provider; set staff.extraArgs" }}{{ end }}
    {{- end }}
  {{- include "p2pledger.alive" "7419/ledger.json" | nindent 2 }}
  {{- include "p2pledger.serviceEnvironment" . | nindent 2 }}
  {{- include "p2pledger.envFrom" (list .Values.envSecret) | nindent 2 }}
  ports: [{containerPort: 7419}]
  resources: {{ .Values.staff.resources | default dict | toJson }}
  volumeMounts:
    - {name: home, mountPath: /var/lib/p2pledger}
    - {name: scratch, mountPath: /tmp, subPath: staff}
    {{- include "p2pledger.databaseMounts" (list . "custodian") | indent 4 }}
{{- end }}
{{- if and (.Values.notices).enabled (not (.Values.settings).notices) }}
- name: notices
  {{- include "p2pledger.serviceContainer" . | nindent 2 }}
  args:
    - portal
    - notices
    - serve
    {{- range .Values.notices.extraArgs | default (list) }}
    - {{ . | quote }}
    {{- else }}
    {{- fail "the notices need a mail server; set notices.extraArgs" }}
    {{- end }}
  {{- include "p2pledger.alive" "7429/notices" | nindent 2 }}
  {{- include "p2pledger.serviceEnvironment" . | nindent 2 }}
  {{- include "p2pledger.envFrom" (list .Values.notices.envSecret) | nindent 2 }}
  resources: {{ .Values.notices.resources | default dict | toJson }}
  volumeMounts:
    - {name: home, mountPath: /var/lib/p2pledger}
    - {name: scratch, mountPath: /tmp, subPath: notices}
    {{- include "p2pledger.databaseMounts" (list . "custodian") | indent 4 }}
{{- end }}
{{- if and (.Values.adt).enabled (not (.Values.settings).hospital) }}
- name: adt
  {{- include "p2pledger.serviceContainer" . | nindent 2 }}
  args: [adt, serve]
  {{- include "p2pledger.serviceEnvironment" . | nindent 2 }}
  ports: [{containerPort: 2575}]
  resources: {{ .Values.adt.resources | default dict | toJson }}
  volumeMounts:
    - {name: home, mountPath: /var/lib/p2pledger}
    - {name: scratch, mountPath: /tmp, subPath: adt}
    {{- include "p2pledger.databaseMounts" (list . "custodian") | indent 4 }}
{{- end }}
{{- end }}

{{- define "p2pledger.portalVolumes" }}
{{- if and (.Values.portal).enabled (.Values.portal).secret }}
- name: portal-secret
  secret:
    secretName: {{ .Values.portal.secret | quote }}
{{- end }}
{{- end }}

{{- define "p2pledger.gatewayVolumes" }}
{{- if (.Values.gateway).enabled }}
- name: gateway-tls
  secret:
    secretName: {{ required "the gateway needs a certificate; set gateway.tlsSecret" .Values.gateway.tlsSecret | quote }}
{{- with .Values.gateway.secret }}
- name: gateway-secret
  secret:
    secretName: {{ . | quote }}
{{- end }}
{{- end }}
{{- end }}
