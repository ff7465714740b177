{{/* A node's pod. It does not depend on the number of replicas, so scaling restarts no node. */}}
{{- define "raft-kv.nodePod" -}}
{{- $name := include "raft-kv.name" . -}}
metadata: {{- include "raft-kv.podMetadata" (list . "node") | nindent 2 }}
spec:
  {{- include "raft-kv.pod" . | nindent 2 }}
  affinity: {{- include "raft-kv.affinity" (list . "node") | nindent 4 }}
  containers:
    - name: raft-kv
      {{- include "raft-kv.container" . | nindent 6 }}
      # Without the flag, pods that lose their volumes would create a second, empty cluster.
      command: [raft-kv, --no-bootstrap]
      env:
        - name: RAFT_KV_ID
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
        {{- include "raft-kv.dataEnv" . | nindent 8 }}
        - name: RAFT_KV_LISTEN
          value: {{ $name }}-$(RAFT_KV_ID).{{ $name }}.{{ .Release.Namespace }}.svc:8001
        - name: RAFT_KV_CERTS_DIR
          value: /etc/raft-kv/certs
        {{- $defaults := .Values.monitoring.enabled | ternary (dict "metrics-listen" "0.0.0.0:8002") dict }}
        {{- with .Values.archiver.url }}{{ $_ := set $defaults "archive" . }}{{ end }}
        {{- range $flag, $value := merge dict .Values.settings $defaults }}
        - name: RAFT_KV_{{ $flag | upper | replace "-" "_" }}
          value: {{ kindIs "float64" $value | ternary (toJson $value) $value | quote }}
        {{- end }}
        # For `kubectl exec POD -- raft-cli`. A node's own key already gives full access.
        - name: RAFT_CLUSTER
          value: $(RAFT_KV_CLUSTER)
        - name: RAFT_CERTS_DIR
          value: /etc/raft-kv/root
        {{- include "raft-kv.extra" (list .Values.extraEnv 8) }}
      ports:
        - {name: https, containerPort: 8001}
        {{- if .Values.monitoring.enabled }}
        - {name: metrics, containerPort: 8002}
        {{- end }}
      # The port opens once the node has read its log.
      startupProbe:
        httpGet: {scheme: HTTPS, port: https, path: /livez}
        periodSeconds: 2
        timeoutSeconds: 3
        failureThreshold: 150
      # Passes without a quorum, so that an outage does not restart the remaining nodes.
      livenessProbe:
        httpGet: {scheme: HTTPS, port: https, path: /livez}
        periodSeconds: 10
        timeoutSeconds: 3
        failureThreshold: 6
      readinessProbe:
        httpGet: {scheme: HTTPS, port: https, path: /readyz}
        periodSeconds: 2
        timeoutSeconds: 3
        failureThreshold: 3
      resources: {{ toJson .Values.resources }}
      # Without subPath, so that the node sees a renewed Secret and reloads it.
      volumeMounts:
        - {name: data, mountPath: /var/lib/raft-kv}
        - {name: certs, mountPath: /etc/raft-kv/certs, readOnly: true}
        - {name: root, mountPath: /etc/raft-kv/root, readOnly: true}
        {{- include "raft-kv.extra" (list .Values.extraVolumeMounts 8) }}
  volumes:
    - name: certs
      secret:
        secretName: {{ .Values.tls.nodeSecret | default (print $name "-node") }}
        defaultMode: 0440
    {{- include "raft-kv.rootVolume" . | nindent 4 }}
    {{- include "raft-kv.extra" (list .Values.extraVolumes 4) }}
{{- end }}

{{- $name := include "raft-kv.name" . }}
{{- $labels := include "raft-kv.labels" (list . "node") }}
{{- $pod := include "raft-kv.nodePod" . }}
{{- $hash := include "raft-kv.podHash" . }}

{{- /* Refuses a rolling restart that would stop the cluster. */}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $count := dig "spec" "replicas" 0 $live | int }}
{{- if and $count (not (include "raft-kv.isStopped" .)) (ne $hash (dig "metadata" "annotations" "raft-kv/pod" $hash $live)) }}
{{- if ne (empty .Values.tls.nodeSecret) (eq (first $live.spec.template.spec.volumes).secret.secretName (print $name "-node")) }}
{{- fail "nodes with different CAs cannot connect; make this change with maintenance=true, and then set that to false" }}
{{- end }}
{{- /* Before 1.37, Kubernetes restarts the last pod first, whatever the state of the others. */}}
{{- $ready := include "raft-kv.readyIds" (list . $count) | fromJsonArray }}
{{- if and (semverCompare "<1.37-0" .Capabilities.KubeVersion.Version) (has (toString $count) $ready) (eq (len $ready) (div $count 2 | add1 | int)) }}
{{- fail (printf "only the pods %v are ready, so a restart would lose the quorum; repair the others, or accept an outage with: kubectl annotate statefulset %s raft-kv/pod-" $ready $name) }}
{{- end }}
{{- end }}
# Gives each pod a stable DNS name.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {{- $labels | nindent 4 }}
  ports:
    - {name: https, port: 8001, targetPort: https}
---
# Sends clients to the ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-client
  labels: {{- $labels | nindent 4 }}
spec:
  selector: {{- $labels | nindent 4 }}
  ports:
    - {name: https, port: 8001, targetPort: https}
---
# A drain evicts a node only while the others are ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $labels | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
  annotations:
    raft-kv/pod: {{ quote $hash }}
spec:
  serviceName: {{ $name }}
  replicas: {{ if include "raft-kv.isStopped" . }}0{{ else }}{{ int .Values.replicas }}{{ end }}
  # A pod's ordinal is its node id, and ids start at 1.
  ordinals:
    start: 1
  # The first pod cannot become ready alone. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template: {{- $pod | nindent 4 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "raft-kv.claim" . | nindent 8 }}
