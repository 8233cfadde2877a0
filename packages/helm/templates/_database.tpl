{{- define "p2pledger.hasDatabase" -}}
{{- if ((.Values.database).custodian).url }}true
{{- else if ((.Values.database).gateway).url }}{{ fail "the gateways cannot have a database alone; set database.custodian.url" }}
{{- end }}
{{- end }}

{{- /* The others take a list of the root and of database roles, and give nothing for a role that is not in use. */ -}}
{{- define "p2pledger.roles" -}}
{{- $values := (first .).Values }}
{{- $roles := ternary (rest .) (without (rest .) "gateway") (not (empty ($values.gateway).enabled)) }}
{{- if include "p2pledger.hasDatabase" (first .) }}{{ toJson $roles }}{{ else }}[]{{ end }}
{{- end }}

{{- /* Passwords are files, so that no variable shows them, and a changed one counts without a restart. */ -}}
{{- define "p2pledger.databaseVariables" }}
{{- $database := (first .).Values.database }}
{{- $roles := include "p2pledger.roles" . | fromJsonArray }}
{{- range $roles }}
{{- $prefix := ternary "P2PLEDGER_GATEWAY_STORE_" "P2PLEDGER_STORE__" (eq . "gateway") }}
{{- $url := (index $database . | default dict).url | required (printf "the gateways need a database role of their own; set database.%s.url" .) }}
{{- if regexMatch "(?i)://[^@]*:[^@]*@|password *=" $url }}
{{- fail (printf "a password belongs into database.%s.secret; set database.%s.url without it" . .) }}
{{- end }}
- {name: {{ $prefix }}URL, value: {{ $url | quote }}}
- {name: {{ $prefix }}PASSWORD_FILE, value: /run/secrets/database-{{ . }}/password}
{{- end }}
{{- if and $roles ($database).caSecret }}
- {name: PGSSLROOTCERT, value: /run/secrets/database-ca/ca.crt}
{{- end }}
{{- end }}

{{- define "p2pledger.databaseMounts" }}
{{- range include "p2pledger.databaseVolumes" . | fromYamlArray }}
- {name: {{ .name }}, mountPath: /run/secrets/{{ .name }}, readOnly: true}
{{- end }}
{{- end }}

{{- /* Only the named keys are mounted, because a database operator's Secrets also hold private keys. */ -}}
{{- define "p2pledger.databaseVolumes" }}
{{- $database := (first .).Values.database }}
{{- $roles := include "p2pledger.roles" . | fromJsonArray }}
{{- range $roles }}
- name: database-{{ . }}
  secret:
    secretName: {{ (index $database . | default dict).secret | required (printf "the database needs a password; set database.%s.secret" .) | quote }}
    items: [{key: password, path: password}]
{{- end }}
{{- if and $roles ($database).caSecret }}
- name: database-ca
  secret:
    secretName: {{ $database.caSecret | quote }}
    items: [{key: ca.crt, path: ca.crt}]
{{- end }}
{{- end }}
