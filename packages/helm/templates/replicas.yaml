{{- include "p2pledger.deriveValues" . -}}
{{- /*
With a database there are two more kinds of pod: the gateway, and the other services. They are StatefulSets, because each
replica keeps on its volume what it has logged while the database was down. None of them gets the node's volume.
*/ -}}
{{- if and .Values.founded (include "p2pledger.hasDatabase" .) }}
{{- if not (.Values.vault).enabled }}{{ fail "a database is of no use without the vault service; set vault.enabled" }}{{ end }}
{{- $_ := ((.Values.settings).vault).store | required "replicas cannot share a vault on a volume; set settings.vault.store to a bucket" }}
{{- range $pod, $role := dict "services" "custodian" "gateway" "gateway" }}
{{- $isGateway := eq $pod "gateway" }}
{{- $section := ternary "gateway" "vault" $isGateway }}
{{- $labels := include "p2pledger.labelsOf" (list $ $pod) }}
{{- if (index $.Values $section | default dict).enabled }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $.Release.Name }}-{{ $pod }}
spec:
  replicas: {{ dig "replicas" 2 (toYaml $.Values | fromYaml) }}
  podManagementPolicy: Parallel
  serviceName: {{ $.Release.Name }}-{{ $section }}
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
      annotations: {kubectl.kubernetes.io/default-container: {{ $section }}}
    spec:
      {{- include "p2pledger.pod" $ | nindent 6 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{ $labels }}
      initContainers:
        - name: prepare
          {{- include "p2pledger.container" $ | nindent 10 }}
          command:
            - sh
            - -ec
            - |
              umask 077
              folder=/var/lib/p2pledger/{{ ternary "gateway" "home" $isGateway }}
              # Unpack each version of the Secret once, because the services update some of its files.
              if ! sha256sum --status --check $folder.sha256 2>/dev/null; then
                mkdir -p $folder
                {{- if $isGateway }}
                rm -rf $folder/labels
                {{- end }}
                tar -xzf /run/secrets/folder/folder.tgz -C $folder
                sha256sum /run/secrets/folder/folder.tgz > $folder.sha256
              fi
              {{- if and (not $isGateway) ($.Values.settings).hospital }}
              p2pledger member setup --offline
              {{- end }}
              # Status 75 means that the database is down. The services must start all the same.
              p2pledger store upgrade{{ if $isGateway }} --gateway $folder{{ end }} || [ $? = 75 ]
          {{- if $isGateway }}
          env:
            {{- include "p2pledger.databaseVariables" (list $ $role) | indent 12 }}
          {{- else }}
          {{- include "p2pledger.serviceEnvironment" $ | nindent 10 }}
          {{- end }}
          resources: {{ (index $.Values $section).resources | default dict | toJson }}
          volumeMounts:
            - {name: home, mountPath: /var/lib/p2pledger}
            - {name: scratch, mountPath: /tmp, subPath: prepare}
            - {name: folder, mountPath: /run/secrets/folder, readOnly: true}
            {{- include "p2pledger.databaseMounts" (list $ $role) | indent 12 }}
      containers:
        {{- if $isGateway }}
        {{- include "p2pledger.gatewayContainer" $ | indent 8 }}
        {{- else }}
        {{- include "p2pledger.vaultContainer" $ | indent 8 }}
        {{- include "p2pledger.otherContainers" $ | indent 8 }}
        {{- end }}
      volumes:
        - {name: scratch, emptyDir: {}}
        - name: folder
          secret:
            secretName: {{ (index $.Values $section).folderSecret | required (printf "replicas need their keys and settings; set %s.folderSecret" $section) | quote }}
        {{- include "p2pledger.databaseVolumes" (list $ $role) | indent 8 }}
        {{- include (ternary "p2pledger.gatewayVolumes" "p2pledger.portalVolumes" $isGateway) $ | indent 8 }}
  volumeClaimTemplates:
    - metadata: {name: home}
      spec:
        accessModes: [ReadWriteOncePod]
        {{- with $.Values.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources: {requests: {storage: {{ $.Values.replicaStorage | default "10Gi" }}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $.Release.Name }}-{{ $pod }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $labels }}
{{- end }}
{{- end }}
{{- end }}
