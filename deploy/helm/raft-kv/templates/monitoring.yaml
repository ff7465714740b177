{{- $name := include "raft-kv.name" . }}
{{- $labels := include "raft-kv.labels" (list . "monitoring") | fromYaml }}
{{- /* The alerts and the dashboard expect one job per cluster, whose name starts with raft-kv. */}}
{{- $job := printf "raft-kv/%s/%s" .Release.Namespace $name }}
{{- if .Values.monitoring.enabled }}
{{- $selected := merge dict $labels .Values.monitoring.labels | toJson }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{ $selected }}
spec:
  selector:
    matchLabels: {{- include "raft-kv.labels" (list . "node") | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ quote $job }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
---
# The rules cover all clusters. Alertmanager merges the equal alerts of several releases.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ $selected }}
spec: {{- .Files.Get "files/alerts.yml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  labels: {{ merge (dict "grafana_dashboard" "1") $labels | toJson }}
data:
  raft-kv.json: {{ .Files.Get "files/dashboard.json" | quote }}
{{- end }}
