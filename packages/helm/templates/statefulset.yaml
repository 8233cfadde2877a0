{{- include "p2pledger.deriveValues" . -}}
{{- $existing := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name -}}
{{- $hasServices := and .Values.founded (not (include "p2pledger.hasDatabase" .)) -}}
# Without a database, all services run in the node's pod, because only one pod can mount the volume.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
spec:
  # Never run more than one replica: two nodes with the same consensus key would double-sign.
  replicas: 1
  podManagementPolicy: {{ .Values.podManagementPolicy | default (dig "spec" "podManagementPolicy" "Parallel" $existing) }}
  serviceName: {{ .Release.Name }}
  selector:
    matchLabels: {{ include "p2pledger.labels" . }}
  template:
    metadata:
      labels: {{ include "p2pledger.labels" . }}
      annotations: {kubectl.kubernetes.io/default-container: node}
    spec:
      {{- include "p2pledger.pod" . | nindent 6 }}
      {{- if and .Values.founded (.Values.settings).hospital }}
      initContainers:
        {{- include "p2pledger.setupContainer" . | indent 8 }}
      {{- end }}
      containers:
        - name: node
          {{- include "p2pledger.container" . | nindent 10 }}
          {{- if .Values.founded }}
          {{- include "p2pledger.alive" "7422/livez" | nindent 10 }}
          readinessProbe:
            {{- include "p2pledger.get" "7422/readyz" | nindent 12 }}
          {{- else }}
          command: [sleep, infinity]
          {{- end }}
          ports: [{containerPort: 7420}, {containerPort: 7421}]
          resources: {{ .Values.resources | toJson }}
          {{- include "p2pledger.besideNode" (list . "node") | indent 10 }}
        {{- if .Values.founded }}
        {{- include "p2pledger.backupContainer" . | indent 8 }}
        {{- end }}
        {{- if $hasServices }}
        {{- include "p2pledger.vaultContainer" . | indent 8 }}
        {{- include "p2pledger.gatewayContainer" . | indent 8 }}
        {{- include "p2pledger.otherContainers" . | indent 8 }}
        {{- end }}
      volumes:
        - {name: scratch, emptyDir: {}}
        {{- include "p2pledger.backupVolumes" . | indent 8 }}
        {{- include "p2pledger.databaseVolumes" (list . "custodian" "gateway") | indent 8 }}
        {{- if $hasServices }}
        {{- include "p2pledger.portalVolumes" . | indent 8 }}
        {{- include "p2pledger.gatewayVolumes" . | indent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: home}
      spec:
        accessModes: [ReadWriteOncePod]
        {{- with .Values.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.storage }}}}
