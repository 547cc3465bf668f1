{{- $secret := .Values.secretName | default .Release.Name }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "nodedb.labels" . }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
spec:
  serviceName: {{ .Release.Name }}-nodes
  replicas: {{ .Values.replicas }}
  podManagementPolicy: Parallel  # no node becomes ready without the others
  selector:
    matchLabels: {{ include "nodedb.labels" . }}
  template:
    metadata:
      labels: {{ include "nodedb.labels" . }}
    spec:
      terminationGracePeriodSeconds: 150  # longer than the drain below and the server's stop
      automountServiceAccountToken: false
      enableServiceLinks: false
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      affinity:
        podAntiAffinity:
          {{- if .Values.separateMachines }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - {{ include "nodedb.otherNodes" . }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{ include "nodedb.otherNodes" . }}
          {{- end }}
      securityContext:
        runAsNonRoot: true
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: postgres
          image: {{ required "set image to the image that you have built" .Values.image | quote }}
          args:
            {{- range $name, $value := .Values.settings }}
            - {{ printf "--%s=%s" $name (kindIs "string" $value | ternary $value (toJson $value)) | quote }}
            {{- end }}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NODEDB_ADVERTISE
              value: $(POD).{{ .Release.Name }}-nodes
            - name: NODEDB_PEERS
              value: {{ include "nodedb.peers" . | quote }}
            - name: NODEDB_SECRET
              valueFrom: {secretKeyRef: {name: {{ quote $secret }}, key: secret}}
            - name: POSTGRES_PASSWORD
              valueFrom: {secretKeyRef: {name: {{ quote $secret }}, key: password}}
          ports:
            - {name: postgres, containerPort: 5432}
            - {name: nodes, containerPort: 6543}
            - {name: http, containerPort: 6580}
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/postgresql/data}
            - {name: shared-memory, mountPath: /dev/shm}
          # The server does not listen while it syncs its data directory or installs a node copy.
          startupProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 2
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 10
            failureThreshold: 30
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 1
            failureThreshold: 1
          lifecycle:
            preStop:
              exec: {command: ["nodedb_node", "drain", "--wait", "90"]}
      volumes:
        - name: shared-memory
          emptyDir: {medium: Memory}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.storage.size }}}
