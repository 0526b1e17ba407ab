{{/*
What an upgrade does to the pods, as JSON. With podManagementPolicy Parallel, Kubernetes deletes all surplus pods at
once. At the same time it replaces outdated pods from the highest ordinal down, and waits only for higher ordinals.

The status counts the ready and the updated pods, but does not name them. In the best case they are the lowest
ordinals. Only if the quorum survives the best case and not the worst does the chart read the pods.

  ready       the number of ready pods
  updated     the number of pods that have the running template
  changes     whether the pod template changes
  shrinks     whether pods are deleted for good
  wasRolling  whether the running strategy is RollingUpdate
  mayRoll     whether Kubernetes replaces a ready pod that stays, in the worst case
  mustRoll    whether it does in the best case
  disrupts    whether this upgrade is what deletes or replaces pods
*/}}
{{- define "quorate.upgrade" -}}
{{- include "quorate.lookup" . }}
{{- $set := .running.statefulSet }}
{{- $replicas := int .Values.replicas }}
{{- $ready := dig "status" "readyReplicas" 0 $set | min .running.replicas }}
{{- $updated := dig "status" "updatedReplicas" 0 $set | min .running.replicas }}
{{- $changes := ne (dig "metadata" "annotations" "checksum/pod-template" "" $set) (include "quorate.pod" . | sha256sum) }}
{{- $shrinks := lt $replicas .running.replicas }}
{{- $isRolling := ne (include "quorate.updateStrategy" .) "OnDelete" }}
{{- $wasRolling := ne (dig "spec" "updateStrategy" "type" "" $set) "OnDelete" }}
{{- /* A pod that does not exist, as under a quota, is not outdated. */}}
{{- $existing := dig "status" "replicas" .running.replicas $set | min .running.replicas }}
{{- $mayRoll := and $isRolling (or $changes (lt $updated $existing)) }}
{{- $mustRoll := and $isRolling (or $changes (lt $updated (min $ready $replicas))) }}
{{- $disrupts := and (gt $replicas 0) (or $shrinks (and $mayRoll (or $changes (not $wasRolling)))) }}
{{- dict "ready" $ready "updated" $updated "changes" $changes "shrinks" $shrinks "wasRolling" $wasRolling "mayRoll" $mayRoll "mustRoll" $mustRoll "disrupts" $disrupts | toJson }}
{{- end }}

{{/* Fails if the upgrade takes the quorum of the declared voters. */}}
{{- define "quorate.validateQuorum" -}}
{{- $upgrade := include "quorate.upgrade" . | fromJson }}
{{- $ready := int $upgrade.ready }}
{{- $replicas := int .Values.replicas }}
{{- $current := .running.voters }}
{{- $majority := div $current 2 | add1 }}
{{- /* Kubernetes deletes the pods before the others read the new number of voters. */}}
{{- if and (gt $replicas 0) (lt $replicas $majority) }}
{{- fail (printf "invalid replicas %d: the cluster has %d voters and would lose its quorum. First upgrade with voters=%s and replicas unchanged. Lower replicas when `quorate cluster status` shows the other nodes as learners" $replicas $current (include "quorate.voters" .)) }}
{{- end }}

{{- if and $upgrade.disrupts (not $ready) }}
{{- if le (mul 2 $replicas) .running.replicas }}
{{- fail (printf "invalid replicas %d: no pod is ready, so the voters are unknown, and the cluster could lose its quorum for good. First repair the cluster with replicas unchanged" $replicas) }}
{{- end }}
{{- else if and $upgrade.disrupts (lt $replicas $current) }}
{{- $state := printf "the cluster has %d voters and would lose its quorum (%d of %d pods are ready)" $current $ready .running.replicas }}
{{- if and $upgrade.shrinks (lt $ready $majority) }}
{{- fail (printf "cannot remove pods now: %s. First repair the pods that are not ready" $state) }}
{{- else if and $upgrade.mustRoll (eq $replicas $majority) }}
{{- fail (printf "cannot remove and replace pods at the same time: %s. First change the pods with replicas unchanged. Lower replicas in a second upgrade, when all pods are updated and ready" $state) }}
{{- end }}
{{- end }}

{{- if and (include "quorate.risksQuorum" .) (not (include "quorate.allowsQuorumLoss" .)) }}
{{- include "quorate.validatePods" . }}
{{- end }}
{{- end }}

{{/* Not empty if the upgrade takes the quorum of the previous or the new voters in the worst case. */}}
{{- define "quorate.risksQuorum" -}}
{{- $upgrade := include "quorate.upgrade" . | fromJson }}
{{- $down := add (sub .running.replicas $upgrade.ready) (ternary 1 0 $upgrade.mayRoll) }}
{{- /* A rollout that has not passed the highest pod is waiting for it. That pod is down, and is the first to go. */}}
{{- $status := .running.statefulSet.status | default dict }}
{{- $inRollout := and $upgrade.wasRolling (ne (get $status "currentRevision") (get $status "updateRevision")) }}
{{- if and $inRollout (eq (int $status.currentReplicas | add1) .running.replicas) (lt (int $upgrade.ready) .running.replicas) }}
{{- $down = sub $down 1 }}
{{- end }}
{{- if and $upgrade.disrupts $upgrade.ready }}
{{- range $voters := list .running.voters (include "quorate.voters" . | min .running.voters | int) }}
{{- $remaining := min $voters $.Values.replicas }}
{{- /* A single voter is unavailable during every restart, and has its own warning. */}}
{{- if and (gt $voters 1) (or $upgrade.mayRoll (lt $remaining $voters)) (le (sub $remaining $down) (div $voters 2)) }}true{{ end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The override names a revision, so that neither --reuse-values nor a values file extends it to later upgrades. */}}
{{- define "quorate.allowsQuorumLoss" -}}
{{- if eq (int .Values.allowQuorumLossInRevision) .Release.Revision }}true{{ end }}
{{- end }}

{{/* Fails unless the pods show that a majority of the previous and of the new voters stays ready. */}}
{{- define "quorate.validatePods" -}}
{{- $upgrade := include "quorate.upgrade" . | fromJson }}
{{- $advice := "First repair the pods that are not ready. If they need this change, upgrade with updateStrategy=OnDelete, delete them, and set updateStrategy=RollingUpdate when they are ready" }}
{{- if $upgrade.shrinks }}
{{- $advice = "Lower replicas when the pods that stay are ready and up to date. If only pods that go are down, first lower voters with replicas unchanged, and wait until `quorate cluster status` shows no voter among them" }}
{{- end }}
{{- $advice = printf "%s. To upgrade anyway, set allowQuorumLossInRevision=%d" $advice .Release.Revision }}
{{- $unreadable := printf "this upgrade can lose the quorum: of %d pods, %d are ready and %d up to date, and Helm cannot see which (that needs the right to get pods). %s" .running.replicas (int $upgrade.ready) (int $upgrade.updated) $advice }}

{{- $ready := list }}
{{- $replaced := list }}
{{- $unready := list }}
{{- range $ordinal := until .running.replicas }}
{{- $name := printf "%s-%d" (include "quorate.name" $) $ordinal }}
{{- $pod := include "quorate.lookupPod" (dict "root" $ "name" $name "error" $unreadable) | fromJson }}
{{- range dig "status" "conditions" list $pod }}
{{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) }}
{{- $ready = append $ready $ordinal }}
{{- end }}
{{- end }}
{{- $isOutdated := ne (dig "metadata" "labels" "controller-revision-hash" "" $pod) (dig "status" "updateRevision" "" $.running.statefulSet) }}
{{- if not (has $ordinal $ready) }}
{{- $unready = append $unready $name }}
{{- else if and $upgrade.mayRoll (or $upgrade.changes $isOutdated) }}
{{- $replaced = append $replaced $ordinal }}
{{- end }}
{{- end }}

{{- range $voters := list .running.voters (include "quorate.voters" . | min .running.voters | int) }}
{{- $remaining := min $voters $.Values.replicas | int }}
{{- $fewest := $voters }}
{{- $readyBelow := 0 }}
{{- range $ordinal := until $remaining }}
{{- /* When Kubernetes replaces a pod, all higher ones are ready. */}}
{{- if has $ordinal $replaced }}
{{- $fewest = min $fewest (add $readyBelow (sub $remaining $ordinal) -1) }}
{{- end }}
{{- if has $ordinal $ready }}
{{- $readyBelow = add1 $readyBelow }}
{{- end }}
{{- end }}
{{- if lt $remaining $voters }}
{{- $fewest = min $fewest $readyBelow }}
{{- end }}
{{- if and (gt $voters 1) (le $fewest (div $voters 2)) }}
{{- fail (printf "this upgrade would lose the quorum: it leaves %d of %d voters ready (not ready now: %s). %s" $fewest $voters (join ", " $unready | default "none") $advice) }}
{{- end }}
{{- end }}
{{- end }}
