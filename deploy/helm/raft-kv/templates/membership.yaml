{{/* The spec of a Job that runs raft-cli as root, with a dict of root, component, commands, hook and env. */}}
{{- define "raft-kv.jobSpec" -}}
{{- /* A hook must not go on after Helm has given up. */ -}}
backoffLimit: {{ if .hook }}0{{ else }}20{{ end }}
template:
  metadata: {{- include "raft-kv.podMetadata" (list .root .component) | nindent 4 }}
  spec:
    {{- include "raft-kv.pod" .root | nindent 4 }}
    restartPolicy: {{ if .hook }}Never{{ else }}OnFailure{{ end }}
    terminationGracePeriodSeconds: 1
    containers:
      {{- range $index, $command := .commands }}
      - name: {{ $.component }}{{ if $index }}-{{ add1 $index }}{{ end }}
        {{- include "raft-kv.container" $.root | nindent 8 }}
        command: {{ concat (list "raft-cli" "--certs-dir=/etc/raft-kv/root") $command | toJson }}
        {{- if or $.env $.root.Values.extraEnv }}
        env: {{- with $.env }}{{ nindent 10 . }}{{ end }}
          {{- include "raft-kv.extra" (list $.root.Values.extraEnv 10) }}
        {{- end }}
        resources:
          requests: {cpu: 10m, memory: 32Mi}
          limits: {memory: 128Mi}
        volumeMounts:
          - {name: root, mountPath: /etc/raft-kv/root, readOnly: true}
          {{- include "raft-kv.extra" (list $.root.Values.extraVolumeMounts 10) }}
      {{- end }}
    volumes: {{- include "raft-kv.rootVolume" .root | nindent 6 }}
      {{- include "raft-kv.extra" (list .root.Values.extraVolumes 6) }}
{{- end }}

{{/* Such a Job. The dict also has the suffix of its name. */}}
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
spec: {{- include "raft-kv.jobSpec" . | nindent 2 }}
{{- end }}

{{- if not (include "raft-kv.isStopped" .) }}
{{- $name := include "raft-kv.name" . }}
{{- $all := include "raft-kv.addresses" (list . .Values.replicas) }}

{{- $options := list (print "--cluster=" $all) "--timeout=10m" }}
{{- if include "raft-kv.createsCluster" . }}
{{- $command := concat $options (list "$(SUBCOMMAND)" "--empty") }}
{{- template "raft-kv.permit" list . "init" }}
{{- template "raft-kv.job" dict "root" . "component" "init" "suffix" .Release.Revision "commands" (list $command) "env" (include "raft-kv.permitEnv" (list . "init")) }}
{{- end }}
---
# This never runs by itself. To create a new, empty cluster, run once:
#   {{ include "raft-kv.initCommand" . }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-init
  labels: {{- include "raft-kv.labels" (list . "init") | nindent 4 }}
spec:
  suspend: true
  # February has no such day, so resuming the CronJob starts nothing either.
  schedule: 0 0 31 2 *
  jobTemplate:
    spec:
      {{- $command := concat $options (list "init" "--empty") }}
      {{- include "raft-kv.jobSpec" (dict "root" . "component" "init" "commands" (list $command)) | nindent 6 }}
      # Frees the Job's name.
      ttlSecondsAfterFinished: 3600

{{- $set := list "member" "set" $all }}
{{- $cluster := print "--cluster=" (include "raft-kv.addresses" (list . 3)) }}
{{- $command := concat (list $cluster "--timeout=10m") $set }}
{{- template "raft-kv.job" dict "root" . "component" "members" "suffix" (include "raft-kv.hash" .) "commands" (list $command) }}

{{- /*
A removed node fails its clients' calls until it notices, whereas a stopping node finishes them. So
if the remaining nodes are all ready and need no restart, the hook only confirms that each serves.
They are a majority, and the Job above removes the others as their pods stop. Otherwise the hook
removes the members first. If it fails, the upgrade changes nothing.
*/}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if gt (dig "spec" "replicas" 0 $live | int) (int .Values.replicas) }}
{{- $commands := list (concat (list $cluster "--timeout=30s") $set) }}
{{- $ready := include "raft-kv.readyIds" (list . .Values.replicas) | fromJsonArray }}
{{- $hash := dig "metadata" "annotations" "raft-kv/pod" "" $live }}
{{- $isUpdated := eq (dig "status" "updatedReplicas" 0 $live | int) (int $live.spec.replicas) }}
{{- $needsNoRestart := and $isUpdated (eq $hash (include "raft-kv.podHash" .)) }}
{{- if and $needsNoRestart (eq (len $ready) (int .Values.replicas)) }}
{{- $commands = list }}
{{- range splitList "," $all }}
{{- $read := list (print "--cluster=" .) "list" "--limit=1" "--keys-only" "health/" }}
{{- $commands = append $commands $read }}
{{- end }}
{{- end }}
{{- template "raft-kv.job" dict "root" . "component" "shrink" "suffix" (int .Values.replicas) "commands" $commands "hook" "pre-upgrade" }}
{{- end }}
{{- end }}
