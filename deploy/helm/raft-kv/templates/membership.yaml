{{/* A Job that runs raft-cli as root, with a dict of root, component, suffix, command and hook. */}}
{{- define "raft-kv.job" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "raft-kv.name" .root }}-{{ .component }}-{{ .suffix }}
  labels: {{- include "raft-kv.labels" (list .root .component) | nindent 4 }}
  {{- with .hook }}
  annotations:
    helm.sh/hook: {{ . }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  {{- end }}
spec:
  {{- /* A hook must not go on after Helm has given up. */}}
  backoffLimit: {{ if .hook }}0{{ else }}20{{ end }}
  template:
    metadata:
      labels: {{- include "raft-kv.labels" (list .root .component) | nindent 8 }}
    spec:
      {{- include "raft-kv.pod" .root | nindent 6 }}
      restartPolicy: {{ if .hook }}Never{{ else }}OnFailure{{ end }}
      terminationGracePeriodSeconds: 1
      containers:
        - name: {{ .component }}
          {{- include "raft-kv.container" .root | nindent 10 }}
          command: {{ concat (list "raft-cli" "--certs-dir=/etc/raft-kv/root") .command | toJson }}
          {{- if eq .component "init" }}
          env: {{- include "raft-kv.permitEnv" (list .root "init") | nindent 12 }}
          {{- end }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 128Mi}
          volumeMounts:
            - {name: root, mountPath: /etc/raft-kv/root, readOnly: true}
      volumes: {{- include "raft-kv.rootVolume" .root | nindent 8 }}
{{- end }}

{{- if not (include "raft-kv.isStopped" .) }}
{{- $name := include "raft-kv.name" . }}
{{- $all := include "raft-kv.addresses" (list . .Values.replicas) }}

{{- /* Only the installation creates a cluster, or an upgrade that repairs an installation. */}}
{{- $isNew := .Release.IsInstall }}
{{- range (lookup "batch/v1" "Job" .Release.Namespace "").items }}
{{- if and (regexMatch (printf "^%s-init-[0-9]+$" $name) .metadata.name) (not (dig "status" "succeeded" 0 .)) }}
{{- $isNew = true }}
{{- end }}
{{- end }}
{{- if and .Values.bootstrap $isNew }}
{{- $command := list (print "--cluster=" $all) "--timeout=10m" "$(SUBCOMMAND)" }}
{{- template "raft-kv.permit" list . "init" }}
{{- template "raft-kv.job" dict "root" . "component" "init" "suffix" .Release.Revision "command" $command }}
{{- end }}

{{- $set := list "member" "set" $all }}
{{- $cluster := print "--cluster=" (include "raft-kv.addresses" (list . 3)) }}
{{- $command := concat (list $cluster "--timeout=10m") $set }}
{{- template "raft-kv.job" dict "root" . "component" "members" "suffix" (include "raft-kv.hash" .) "command" $command }}

{{- /* Members are removed before their pods are. If that is unsafe, the upgrade changes nothing. */}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 }}
{{- if gt (int $running) (int .Values.replicas) }}
{{- $command := concat (list $cluster "--timeout=30s") $set }}
{{- template "raft-kv.job" dict "root" . "component" "shrink" "suffix" (int .Values.replicas) "command" $command "hook" "pre-upgrade" }}
{{- end }}
{{- end }}
