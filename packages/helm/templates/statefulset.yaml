{{- $existing := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name -}}
# All services run in one pod, because only one pod can mount the volume.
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
          {{- include "p2pledger.environment" . | nindent 10 }}
          {{- include "p2pledger.envFrom" (list .Values.envSecret) | nindent 10 }}
          ports: [{containerPort: 7420}, {containerPort: 7421}]
          resources: {{ .Values.resources | toJson }}
          volumeMounts:
            - {name: home, mountPath: /var/lib/p2pledger}
            - {name: scratch, mountPath: /tmp, subPath: node}
        {{- if and .Values.founded (.Values.vault).enabled }}
        - name: vault
          {{- include "p2pledger.container" . | nindent 10 }}
          args: [vault, serve]
          {{- include "p2pledger.alive" "7424/livez" | nindent 10 }}
          {{- include "p2pledger.environment" . | nindent 10 }}
          {{- include "p2pledger.envFrom" (list .Values.envSecret) | nindent 10 }}
          ports: [{containerPort: 7423}]
          resources: {{ .Values.vault.resources | default dict | toJson }}
          volumeMounts:
            - {name: home, mountPath: /var/lib/p2pledger}
            - {name: scratch, mountPath: /tmp, subPath: vault}
        {{- end }}
        {{- if and .Values.founded (.Values.gateway).enabled }}
        {{- if not (.Values.vault).enabled }}{{ fail "the gateway needs the vault service; set vault.enabled" }}{{ end }}
        - name: gateway
          {{- include "p2pledger.container" . | nindent 10 }}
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
            {{- include "p2pledger.setOptions" (list "" .Values.gateway.settings) | indent 12 }}
          {{- include "p2pledger.alive" "7425/livez" | nindent 10 }}
          ports: [{containerPort: 8443}]
          resources: {{ .Values.gateway.resources | default dict | toJson }}
          # The gateway gets its own folder, and none of the organisation's keys.
          volumeMounts:
            - {name: home, mountPath: /var/lib/p2pledger-gateway, subPath: gateway}
            - {name: scratch, mountPath: /tmp, subPath: gateway}
            - {name: gateway-tls, mountPath: /run/secrets/tls, readOnly: true}
            {{- if .Values.gateway.secret }}
            - {name: gateway-secret, mountPath: /run/secrets/gateway, readOnly: true}
            {{- end }}
        {{- end }}
        {{- if and .Values.founded (.Values.portal).enabled }}
        - name: portal
          {{- include "p2pledger.container" . | nindent 10 }}
          args:
            - portal
            - serve
            - --listen=0.0.0.0:7428
            - --genesis=/run/genesis
            {{- if (.Values.portal.ingress).host }}
            - --proxied
            {{- end }}
            {{- if (.Values.notices).enabled }}
            - --notices=http://127.0.0.1:7429
            {{- end }}
            {{- range .Values.portal.nodes | default (list) }}
            - {{ printf "--node=%s" . | quote }}
            {{- else }}
            {{- fail "the portal needs nodes to connect to; set portal.nodes" }}
            {{- end }}
            {{- range .Values.portal.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          {{- include "p2pledger.alive" "7428/ledger.json" | nindent 10 }}
          ports: [{containerPort: 7428}]
          resources: {{ .Values.portal.resources | default dict | toJson }}
          # The portal faces the public, so it gets the genesis and nothing else.
          volumeMounts:
            - {name: home, mountPath: /run/genesis, subPath: home/genesis, readOnly: true}
            {{- if .Values.portal.secret }}
            - {name: portal-secret, mountPath: /run/secrets/portal, readOnly: true}
            {{- end }}
        {{- end }}
        {{- if and .Values.founded (.Values.staff).enabled }}
        - name: staff
          {{- include "p2pledger.container" . | nindent 10 }}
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
            {{- fail "the staff consoles need an identity provider; set staff.extraArgs" }}
            {{- end }}
          {{- include "p2pledger.alive" "7419/ledger.json" | nindent 10 }}
          {{- include "p2pledger.environment" . | nindent 10 }}
          {{- include "p2pledger.envFrom" (list .Values.envSecret) | nindent 10 }}
          ports: [{containerPort: 7419}]
          resources: {{ .Values.staff.resources | default dict | toJson }}
          volumeMounts:
            - {name: home, mountPath: /var/lib/p2pledger}
            - {name: scratch, mountPath: /tmp, subPath: staff}
        {{- end }}
        {{- if and .Values.founded (.Values.notices).enabled }}
        - name: notices
          {{- include "p2pledger.container" . | nindent 10 }}
          args:
            - portal
            - notices
            - serve
            {{- range .Values.notices.extraArgs | default (list) }}
            - {{ . | quote }}
            {{- else }}
            {{- fail "the notices need a mail server; set notices.extraArgs" }}
            {{- end }}
          {{- include "p2pledger.alive" "7429/notices" | nindent 10 }}
          {{- include "p2pledger.environment" . | nindent 10 }}
          {{- include "p2pledger.envFrom" (list .Values.notices.envSecret) | nindent 10 }}
          resources: {{ .Values.notices.resources | default dict | toJson }}
          volumeMounts:
            - {name: home, mountPath: /var/lib/p2pledger}
            - {name: scratch, mountPath: /tmp, subPath: notices}
        {{- end }}
        {{- if and .Values.founded (.Values.adt).enabled }}
        - name: adt
          {{- include "p2pledger.container" . | nindent 10 }}
          args: [adt, serve]
          {{- include "p2pledger.environment" . | nindent 10 }}
          ports: [{containerPort: 2575}]
          resources: {{ .Values.adt.resources | default dict | toJson }}
          volumeMounts:
            - {name: home, mountPath: /var/lib/p2pledger}
            - {name: scratch, mountPath: /tmp, subPath: adt}
        {{- end }}
      volumes:
        - {name: scratch, emptyDir: {}}
        {{- if and .Values.founded (.Values.portal).enabled (.Values.portal).secret }}
        - name: portal-secret
          secret:
            secretName: {{ .Values.portal.secret | quote }}
        {{- end }}
        {{- if and .Values.founded (.Values.gateway).enabled }}
        - name: gateway-tls
          secret:
            secretName: {{ required "the gateway needs a certificate; set gateway.tlsSecret" .Values.gateway.tlsSecret | quote }}
        {{- with .Values.gateway.secret }}
        - name: gateway-secret
          secret:
            secretName: {{ . | quote }}
        {{- end }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: home}
      spec:
        accessModes: [ReadWriteOncePod]
        {{- with .Values.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.storage }}}}
