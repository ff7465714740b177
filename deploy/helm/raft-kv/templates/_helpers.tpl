{{- define "raft-kv.name" -}}
{{- $name := contains "raft-kv" .Release.Name | ternary .Release.Name (print .Release.Name "-raft-kv") -}}
{{- $name = .Values.fullnameOverride | default $name -}}
{{- if gt (len $name) 40 -}}
{{- fail (printf "the name %s is longer than 40 characters; set fullnameOverride" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* The labels of one component. Takes a list of the root context and the component. */}}
{{- define "raft-kv.labels" -}}
app.kubernetes.io/name: raft-kv
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end -}}

{{/* The addresses of the first nodes. Takes a list of the root context and their number. */}}
{{- define "raft-kv.addresses" -}}
{{- $root := first . -}}
{{- $name := include "raft-kv.name" $root -}}
{{- range $index := until (int (last .)) -}}
{{- if $index }},{{ end }}{{ $name }}-{{ add1 $index }}.{{ $name }}.{{ $root.Release.Namespace }}.svc:8001
{{- end -}}
{{- end -}}

{{/* Empty while the nodes run. */}}
{{- define "raft-kv.isStopped" -}}
{{- if or .Values.maintenance .Values.restore.url }}true{{ end -}}
{{- end -}}

{{/* Empty under `helm template` and Argo CD, where even the lookup of a list gives nothing. */}}
{{- define "raft-kv.canLookUp" -}}
{{- if lookup "batch/v1" "Job" .Release.Namespace "" }}true{{ end -}}
{{- end -}}

{{/*
Empty unless this run of Helm creates the cluster. That takes an installation which has looked for
an earlier one and found no trace, or an upgrade that repairs one whose Job is still trying. No value
replaces that evidence, because values stay in Git and are applied again after the volumes are lost.
*/}}
{{- define "raft-kv.createsCluster" -}}
{{- $name := include "raft-kv.name" . -}}
{{- $namespace := .Release.Namespace -}}
{{- $isChosen := kindIs "bool" .Values.bootstrap -}}
{{- if and (or .Values.bootstrap (not $isChosen)) (include "raft-kv.canLookUp" .) -}}
{{- $isNew := and .Release.IsInstall (not (lookup "apps/v1" "StatefulSet" $namespace $name)) -}}
{{- if $isNew -}}
{{- range (lookup "v1" "PersistentVolumeClaim" $namespace "").items -}}
{{- if and (regexMatch (printf "^data-%s-[0-9]+$" $name) .metadata.name) (not .metadata.deletionTimestamp) -}}
{{- $isNew = false -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- /* `helm uninstall` leaves these two behind. */ -}}
{{- range $kind, $object := dict "Secret" (print $name "-ca") "ConfigMap" (print $name "-permit") -}}
{{- if and $isNew (lookup "v1" $kind $namespace $object) -}}
{{- fail (printf "an earlier installation has left the %s %s, but its volumes are gone; to restore its data, set restore.url or maintenance=true; to create an empty cluster, install with bootstrap=false and without --wait, and then run: %s" $kind $object (include "raft-kv.initCommand" $)) -}}
{{- end -}}
{{- end -}}
{{- if .Release.IsUpgrade -}}
{{- range (lookup "batch/v1" "Job" $namespace "").items -}}
{{- $hasEnded := or (dig "status" "succeeded" 0 .) (dig "status" "conditions" list .) -}}
{{- if and (regexMatch (printf "^%s-init-[0-9]+$" $name) .metadata.name) (not $hasEnded) -}}
{{- $isNew = true -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if and $isNew .Values.archiver.url (not $isChosen) -}}
{{- fail (printf "%s may have the data of an earlier cluster; to restore it, set restore.url; to create an empty cluster, set bootstrap=true" .Values.archiver.url) -}}
{{- end -}}
{{- if $isNew }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* The command with which an operator creates the cluster otherwise. */}}
{{- define "raft-kv.initCommand" -}}
{{- $job := print (include "raft-kv.name" .) "-init" -}}
kubectl --namespace {{ .Release.Namespace }} create job {{ $job }} --from=cronjob/{{ $job }}
{{- end -}}

{{/* A Job cannot be changed, so its name ends with this hash of everything that could change it. */}}
{{- define "raft-kv.hash" -}}
{{- list .Release.Revision .Values .Chart.Version .Chart.AppVersion | toJson | sha256sum | trunc 8 -}}
{{- end -}}

{{/* The nodes restart when this changes. */}}
{{- define "raft-kv.podHash" -}}
{{- include "raft-kv.nodePod" . | fromYaml | toJson | sha256sum | trunc 16 -}}
{{- end -}}

{{/* Which of the first nodes are ready, in JSON. Takes the same list as the addresses. */}}
{{- define "raft-kv.readyIds" -}}
{{- $root := first . -}}
{{- $ready := list -}}
{{- range $id := seq (int (last .)) | splitList " " -}}
{{- $pod := print (include "raft-kv.name" $root) "-" $id -}}
{{- range lookup "v1" "Pod" $root.Release.Namespace $pod | dig "status" "conditions" list -}}
{{- if and (eq .type "Ready") (eq .status "True") }}{{ $ready = append $ready $id }}{{ end -}}
{{- end -}}
{{- end -}}
{{- toJson $ready -}}
{{- end -}}

{{/* The labels and annotations of a pod. Takes the same list as the labels. */}}
{{- define "raft-kv.podMetadata" -}}
{{- $values := (first .).Values -}}
{{- $labels := include "raft-kv.labels" . -}}
labels: {{- $labels | nindent 2 }}
  {{- range $name, $value := $values.podLabels }}
  {{- if hasKey (fromYaml $labels) $name }}
  {{- fail (printf "the chart selects its pods by the label %s; remove it from podLabels" $name) }}
  {{- end }}
  {{ quote $name }}: {{ quote $value }}
  {{- end }}
{{- with $values.podAnnotations }}
annotations: {{ toJson . }}
{{- end }}
{{- end -}}

{{/* The further items of a list. Takes a list of those items and their indentation. */}}
{{- define "raft-kv.extra" -}}
{{- range first . }}{{ print "- " (toJson .) | nindent (last $) }}{{ end -}}
{{- end -}}

{{/* What all pods have in common. */}}
{{- define "raft-kv.pod" -}}
{{- /* `--reuse-values` leaves out a value that the previous chart did not have. */ -}}
{{- $user := .Values.userId | default 10001 -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- if ne (toString $user) "none" }}
  runAsUser: {{ int64 $user }}
  runAsGroup: {{ int64 $user }}
  fsGroup: {{ int64 $user }}
  {{- end }}
  {{- /* Otherwise every mount would make the data files accessible to the group. */}}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end -}}

{{/* What all containers have in common. */}}
{{- define "raft-kv.container" -}}
image: {{ printf "%s:%v" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end -}}

{{/* Spreads the pods of a component over workers and zones. Takes the same list as the labels. */}}
{{- define "raft-kv.affinity" -}}
{{- $selector := dict "matchLabels" (include "raft-kv.labels" . | fromYaml) | toJson -}}
podAntiAffinity:
  {{- if eq (first .).Values.antiAffinity "required" }}
  requiredDuringSchedulingIgnoredDuringExecution:
    - {topologyKey: kubernetes.io/hostname, labelSelector: {{ $selector }}}
  {{- end }}
  preferredDuringSchedulingIgnoredDuringExecution:
    {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
    - weight: 100
      podAffinityTerm: {topologyKey: {{ . }}, labelSelector: {{ $selector }}}
    {{- end }}
{{- end -}}

{{/* The variables that locate a node's data. The first three nodes are always the initial members. */}}
{{- define "raft-kv.dataEnv" -}}
- name: RAFT_KV_CLUSTER
  value: {{ include "raft-kv.addresses" (list . 3) }}
- name: RAFT_KV_DATA_DIR
  value: /var/lib/raft-kv/data
{{- end -}}

{{/* The volume of raft-cli, with the certificate of root. */}}
{{- define "raft-kv.rootVolume" -}}
- name: root
  secret:
    secretName: {{ .Values.tls.rootSecret | default (print (include "raft-kv.name" .) "-user-root") }}
    defaultMode: 0440
{{- end -}}

{{- define "raft-kv.claim" -}}
accessModes: [ReadWriteOnce]
resources:
  requests:
    storage: {{ .Values.storage.size }}
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
{{- end -}}

{{/*
Lets a Job act only in the installation or upgrade that has asked for it. A rollback recreates the
Jobs of its revision, which must not create or restore a cluster again. Such a Job therefore takes
its subcommand from a ConfigMap, which a rollback first overwrites with one that does nothing.
Takes a list of the root context and the subcommands. Without a cluster to look at, Helm would print
both ConfigMaps as ordinary objects.
*/}}
{{- define "raft-kv.permit" -}}
{{- $root := first . -}}
{{- $hooks := list "pre-install,pre-upgrade" -}}
{{- if include "raft-kv.canLookUp" $root -}}
{{- $hooks = append $hooks "pre-rollback" -}}
{{- end -}}
{{- range $hook := $hooks }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "raft-kv.name" $root }}-permit
  labels: {{- include "raft-kv.labels" (list $root "permit") | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $hook }}
data:
  {{- range rest $ }}
  {{ . }}: {{ eq $hook "pre-rollback" | ternary "--version" . | quote }}
  {{- end }}
{{- end }}
{{- end -}}

{{/* The variable SUBCOMMAND, from that ConfigMap. Takes a list of the root context and one subcommand. */}}
{{- define "raft-kv.permitEnv" -}}
- name: SUBCOMMAND
  valueFrom:
    configMapKeyRef: {name: {{ include "raft-kv.name" (first .) }}-permit, key: {{ last . }}}
{{- end -}}
