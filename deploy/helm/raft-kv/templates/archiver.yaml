{{- if and .Values.archiver.url (not (include "raft-kv.isStopped" .)) }}
{{- $labels := include "raft-kv.labels" (list . "archiver") }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "raft-kv.name" . }}-archiver
  labels: {{- $labels | nindent 4 }}
spec:
  # An update runs two for a moment, which does the archive no harm.
  replicas: 1
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata: {{- include "raft-kv.podMetadata" (list . "archiver") | nindent 6 }}
    spec:
      {{- include "raft-kv.pod" . | nindent 6 }}
      {{- with .Values.archiver.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      containers:
        - name: archiver
          {{- include "raft-kv.container" . | nindent 10 }}
          command:
            - raft-cli
            - backup
            - --follow
            - {{ quote .Values.archiver.url }}
            {{- range .Values.archiver.recipients }}
            - {{ print "--recipient=" . | quote }}
            {{- end }}
            - --health-listen=0.0.0.0:8080
            {{- range .Values.archiver.args }}
            - {{ quote . }}
            {{- end }}
          {{- with .Values.archiver.secret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          env:
            # Every node, because any of them may be the only one that still has a part of the log.
            - name: RAFT_CLUSTER
              value: {{ include "raft-kv.addresses" (list . .Values.replicas) }}
            - name: RAFT_CERTS_DIR
              value: /etc/raft-kv/root
            {{- if .Values.archiver.caSecret }}
            - {name: AWS_CA_BUNDLE, value: /etc/raft-kv/bucket/ca.crt}
            {{- end }}
            {{- include "raft-kv.extra" (list .Values.extraEnv 12) }}
          # It fails while the archive is behind. A restart would not help, so it is no liveness probe.
          readinessProbe:
            httpGet: {path: /readyz, port: 8080}
            periodSeconds: 5
          resources: {{ toJson .Values.archiver.resources }}
          volumeMounts:
            # A compressed full backup waits here for its upload.
            - {name: tmp, mountPath: /tmp}
            - {name: root, mountPath: /etc/raft-kv/root, readOnly: true}
            {{- if .Values.archiver.caSecret }}
            - {name: bucket, mountPath: /etc/raft-kv/bucket, readOnly: true}
            {{- end }}
            {{- include "raft-kv.extra" (list .Values.extraVolumeMounts 12) }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- with .Values.archiver.caSecret }}
        - name: bucket
          secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
        {{- end }}
        {{- include "raft-kv.rootVolume" . | nindent 8 }}
        {{- include "raft-kv.extra" (list .Values.extraVolumes 8) }}
{{- end }}
