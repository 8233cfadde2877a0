apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  type: {{ .Values.service }}
  # Peers must be able to reach a node that is not ready, because it needs them to become ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: p2pledger, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
  ports:
    - {name: nodes, port: 7420}
    - {name: clients, port: 7421}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
spec:
  # Never run more than one replica: two nodes with the same consensus key would double-sign.
  replicas: 1
  serviceName: {{ .Release.Name }}
  selector:
    matchLabels: &labels {app.kubernetes.io/name: p2pledger, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
  template:
    metadata:
      labels: *labels
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 90
      securityContext:
        runAsNonRoot: true
        runAsUser: 7420
        runAsGroup: 7420
        fsGroup: 7420
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: node
          image: {{ .Values.image | quote }}
          {{- if .Values.founded }}
          startupProbe: &alive
            exec:
              command: [/opt/p2pledger/bin/python, -c, "from urllib.request import urlopen; urlopen('http://127.0.0.1:7422/livez', timeout=5)"]
            timeoutSeconds: 10
            failureThreshold: 360
          livenessProbe:
            <<: *alive
            failureThreshold: 3
          readinessProbe:
            exec:
              command: [/opt/p2pledger/bin/python, -c, "from urllib.request import urlopen; urlopen('http://127.0.0.1:7422/readyz', timeout=5)"]
            timeoutSeconds: 10
          {{- else }}
          command: [sleep, infinity]
          {{- end }}
          env:
            - {name: P2PLEDGER_HOME, value: /var/lib/p2pledger/home}
            - {name: P2PLEDGER_P2P__LISTEN, value: "0.0.0.0:7420"}
            - {name: P2PLEDGER_CLIENT__LISTEN, value: "0.0.0.0:7421"}
            {{- $peers := list }}
            {{- range $name, $address := .Values.peers }}{{ $peers = append $peers (printf "%s=%s" $name $address) }}{{ end }}
            {{- if $peers }}
            - {name: P2PLEDGER_P2P__PEERS, value: {{ join "," $peers | quote }}}
            {{- end }}
          ports: [{containerPort: 7420}, {containerPort: 7421}]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources: {{ .Values.resources | toJson }}
          volumeMounts: [{name: home, mountPath: /var/lib/p2pledger}]
  volumeClaimTemplates:
    - metadata: {name: home}
      spec:
        accessModes: [ReadWriteOncePod]
        {{- with .Values.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.storage }}}}
