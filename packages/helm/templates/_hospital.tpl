{{- /*
With settings.hospital, the sections of `settings` switch the services on, as in config.toml. This fills in the values
that follow from them, so every manifest begins with it. It prints nothing, and can be repeated.
*/ -}}
{{- define "p2pledger.deriveValues" -}}
{{- if (.Values.settings).hospital }}
{{- $settings := .Values.settings }}
{{- $_ := mergeOverwrite .Values (dict "vault" (dict "enabled" true)) }}
{{- $_ = mergeOverwrite $settings.hospital (dict "gateway_folder" "../gateway" "portal_folder" "../portal") }}
{{- range $name, $port := dict "gateway" 0 "notices" 0 "portal" 7428 "staff" 7419 "adt" 2575 "scim" 7418 }}
{{- with index $settings $name }}
{{- $_ = mergeOverwrite $.Values (dict $name (dict "enabled" true)) }}
{{- if $port }}{{ $_ = set . "listen" (printf "0.0.0.0:%d" $port) }}{{ end }}
{{- end }}
{{- end }}
{{- if and $settings.gateway (include "p2pledger.hasDatabase" .) }}
{{- $_ = ($settings.gateway.ledger).office | required "with a database, the gateway is not in the vault service's pod; set settings.gateway.ledger" }}
{{- $_ = merge $settings.gateway (dict "store" (dict "url" (.Values.database.gateway).url)) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Settings that it refuses must not keep the node from starting. The old folders then stay, and `doctor` fails. */ -}}
{{- define "p2pledger.setupContainer" }}
- name: setup
  {{- include "p2pledger.container" . | nindent 2 }}
  command: [sh, -c, "p2pledger member setup --offline || true"]
  {{- include "p2pledger.besideNode" (list . "setup") | indent 2 }}
{{- end }}

{{- /* Not a CronJob, because only one pod can mount the node's volume. */ -}}
{{- define "p2pledger.backupContainer" }}
{{- if (.Values.settings).backup }}
{{- $_ := (.Values.backup).claim | required "backups need a volume of their own; set backup.claim" }}
- name: backup
  {{- include "p2pledger.container" . | nindent 2 }}
  command:
    - sh
    - -c
    - |
      trap 'exit 0' TERM
      while :; do
        sleep $((86400 - ($(date +%s) - 7200) % 86400)) & wait $!  # until 02:00 UTC
        p2pledger vault audit
        p2pledger member backup --if-configured
      done
  resources: {{ .Values.backup.resources | default dict | toJson }}
  {{- include "p2pledger.besideNode" (list . "backup") | indent 2 }}
{{- end }}
{{- end }}

{{- /*
What a command in the node's home needs. The node never uses the database, but 'member backup' does. Takes a list of the
root and the container's name.
*/ -}}
{{- define "p2pledger.besideNode" }}
{{- $root := first . }}
{{ include "p2pledger.environment" $root }}
  {{- include "p2pledger.databaseVariables" (list $root "custodian" "gateway") | indent 2 }}
{{ include "p2pledger.envFrom" (list $root.Values.envSecret) }}
volumeMounts:
  - {name: home, mountPath: /var/lib/p2pledger}
  - {name: scratch, mountPath: /tmp, subPath: {{ last . }}}
  {{- include "p2pledger.databaseMounts" (list $root "custodian" "gateway") | indent 2 }}
  {{- include "p2pledger.backupMounts" $root | indent 2 }}
{{- end }}

{{- define "p2pledger.backupMounts" }}
{{- if (.Values.backup).claim }}
- {name: backup, mountPath: /mnt/backup}
{{- end }}
{{- if (.Values.backup).keysClaim }}
- {name: backup-keys, mountPath: /mnt/other-site}
{{- end }}
{{- end }}

{{- define "p2pledger.backupVolumes" }}
{{- range $name, $claim := dict "backup" (.Values.backup).claim "backup-keys" (.Values.backup).keysClaim }}
{{- if $claim }}
- name: {{ $name }}
  persistentVolumeClaim: {claimName: {{ $claim | quote }}}
{{- end }}
{{- end }}
{{- end }}
