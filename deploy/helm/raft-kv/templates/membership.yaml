{{/* A Job that runs raft-cli as root, with a dict of root, component, suffix, commands and hook. */}}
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
        {{- range $index, $command := .commands }}
        - name: {{ $.component }}{{ if $index }}-{{ add1 $index }}{{ end }}
          {{- include "raft-kv.container" $.root | nindent 10 }}
          command: {{ concat (list "raft-cli" "--certs-dir=/etc/raft-kv/root") $command | toJson }}
          {{- if eq $.component "init" }}
          env: {{- include "raft-kv.permitEnv" (list $.root "init") | nindent 12 }}
          {{- end }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 128Mi}
          volumeMounts:
            - {name: root, mountPath: /etc/raft-kv/root, readOnly: true}
        {{- end }}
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
{{- $isChosen := kindIs "bool" .Values.bootstrap }}
{{- if and $isNew .Values.archiver.url (not $isChosen) }}
{{- fail (printf "%s may have the data of an earlier cluster; to restore it, set restore.url; to create an empty cluster, set bootstrap=true; to continue with existing volumes, set bootstrap=false" .Values.archiver.url) }}
{{- end }}
{{- if and $isNew (or .Values.bootstrap (not $isChosen)) }}
{{- $command := list (print "--cluster=" $all) "--timeout=10m" "$(SUBCOMMAND)" "--empty" }}
{{- template "raft-kv.permit" list . "init" }}
{{- template "raft-kv.job" dict "root" . "component" "init" "suffix" .Release.Revision "commands" (list $command) }}
{{- end }}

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
