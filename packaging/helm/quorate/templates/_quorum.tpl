{{/*
What an upgrade does to the quorum, as JSON. With podManagementPolicy Parallel, Kubernetes deletes all surplus pods at
once. At the same time it replaces outdated pods from the highest ordinal down, and waits only for higher ordinals.

  ready       the number of ready pods
  changes     whether the pod template changes
  shrinks     whether pods are deleted for good
  rolls       whether Kubernetes replaces pods
  disrupts    whether this upgrade is what deletes or replaces them
  safeVoters  the numbers of voters of which a majority stays ready
*/}}
{{- define "quorate.upgrade" -}}
{{- include "quorate.lookup" . }}
{{- $set := .running.statefulSet }}
{{- $replicas := int .Values.replicas }}
{{- $changes := ne (dig "metadata" "annotations" "checksum/pod-template" "" $set) (include "quorate.pod" . | sha256sum) }}
{{- $isRolling := ne (include "quorate.updateStrategy" .) "OnDelete" }}
{{- $wasRolling := ne (dig "spec" "updateStrategy" "type" "" $set) "OnDelete" }}
{{- $outdated := sub .running.replicas (dig "status" "updatedReplicas" 0 $set) }}

{{- $ready := list }}
{{- $replaced := list }}
{{- range include "quorate.readyOrdinals" . | fromJsonArray }}
{{- $ready = append $ready (int .) }}
{{- /* A rolling update leaves the lowest ordinals outdated. With OnDelete, any pod may be. */}}
{{- $isOutdated := ternary (lt (int .) $outdated) (gt $outdated 0) $wasRolling }}
{{- if and $isRolling (or $changes $isOutdated) }}
{{- $replaced = append $replaced (int .) }}
{{- end }}
{{- end }}
{{- $shrinks := lt $replicas .running.replicas }}

{{- /* A single voter is unavailable during every restart. */}}
{{- $safe := list 1 }}
{{- range $voters := list 3 5 7 9 }}
{{- $remaining := min $voters $replicas | int }}
{{- $fewest := $voters }}
{{- $readyBelow := 0 }}
{{- range $ordinal := until $remaining }}
{{- if has $ordinal $replaced }}
{{- $fewest = min $fewest (add $readyBelow (sub $remaining $ordinal) -1) }}
{{- end }}
{{- if has $ordinal $ready }}
{{- $readyBelow = add1 $readyBelow }}
{{- end }}
{{- end }}
{{- if and $shrinks (lt $remaining $voters) }}
{{- $fewest = min $fewest $readyBelow }}
{{- end }}
{{- if gt (mul 2 $fewest) $voters }}
{{- $safe = append $safe (toString $voters) }}
{{- end }}
{{- end }}

{{- $rolls := not (empty $replaced) }}
{{- $disrupts := and (gt $replicas 0) (or $shrinks (and $rolls (or $changes (not $wasRolling)))) }}
{{- dict "ready" (len $ready) "changes" $changes "shrinks" $shrinks "rolls" $rolls "disrupts" $disrupts "safeVoters" (toStrings $safe) | toJson }}
{{- end }}

{{/* Fails if the upgrade would take the quorum of the declared voters. */}}
{{- define "quorate.validateQuorum" -}}
{{- $upgrade := include "quorate.upgrade" . | fromJson }}
{{- $replicas := int .Values.replicas }}
{{- $wanted := include "quorate.voters" . | int }}
{{- $current := .running.voters }}
{{- /* Kubernetes deletes the pods before the others read the new number of voters. */}}
{{- if and (gt $replicas 0) (le (mul 2 $replicas) $current) }}
{{- fail (printf "invalid replicas %d: the cluster has %d voters and would lose its quorum. First upgrade with voters=%d and replicas unchanged. Lower replicas when `quorate cluster status` shows the other nodes as learners" $replicas $current $wanted) }}
{{- end }}

{{- if and $upgrade.disrupts (not $upgrade.ready) }}
{{- if le (mul 2 $replicas) .running.replicas }}
{{- fail (printf "invalid replicas %d: no pod is ready, so the voters are unknown, and the cluster could lose its quorum for good. First repair the cluster with replicas unchanged" $replicas) }}
{{- end }}
{{- else if $upgrade.disrupts }}
{{- range $voters := list $current (min $current $wanted) }}
{{- if and $voters (not (has (toString $voters) $upgrade.safeVoters)) }}
{{- $state := printf "the cluster has %d voters and could lose its quorum (%d of %d pods are ready)" $voters (int $upgrade.ready) $.running.replicas }}
{{- if and $upgrade.shrinks $upgrade.rolls }}
{{- fail (printf "cannot remove and replace pods at the same time: %s. First change the pods with replicas unchanged. Lower replicas in a second upgrade, when all pods are updated and ready" $state) }}
{{- else if $upgrade.shrinks }}
{{- fail (printf "cannot remove pods now: %s. First repair the pods that are not ready. If you are removing those pods, first upgrade with voters=%d and replicas unchanged, and wait until `quorate cluster status` shows that number of voters" $state $wanted) }}
{{- end }}
{{- fail (printf "cannot replace pods now: %s. First repair the pods that are not ready. If that needs this change, upgrade with updateStrategy=OnDelete, delete those pods, and set updateStrategy=RollingUpdate when they are ready" $state) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
