{{- /*
This template renders nothing. It rejects values with which members would not start, and unsafe upgrades.

The controller of a StatefulSet with parallel pod management restarts the last pod although another one is not ready,
and disruption budgets do not apply to it.
*/}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "kvorum.name" .) }}
{{- $members := dig "spec" "replicas" 0 $running | int }}
{{- $ready := dig "status" "readyReplicas" 0 $running | int }}
{{- $restarts := ne (dig "metadata" "annotations" "checksum/pod" "" $running) (include "kvorum.podChecksum" .) }}
{{- if and $restarts (gt $ready 0) (lt $ready $members) (not .Values.restartWhileUnready) }}
{{- fail (printf "only %d of %d members are ready, and this upgrade would stop another one: repair them first. If the upgrade is the repair, add --set restartWhileUnready=true" $ready $members) }}
{{- end }}
{{- if and (eq .Values.compaction.mode "revision") (not (regexMatch "^[0-9.e+]+$" (toString .Values.compaction.retention))) }}
{{- fail (printf "with compaction.mode=revision, compaction.retention must be a number of revisions, not %q: add --set compaction.retention=100000, for example" (toString .Values.compaction.retention)) }}
{{- end }}
{{- range dig "spec" "volumeClaimTemplates" list $running }}
{{- $size := .spec.resources.requests.storage }}
{{- if ne (include "kvorum.bytes" $size) (include "kvorum.bytes" $.Values.persistence.size) }}
{{- $patch := dict "spec" (dict "resources" (dict "requests" (dict "storage" $.Values.persistence.size))) | toJson }}
{{- $claims := list }}
{{- range until $members }}{{ $claims = append $claims (printf "data-%s-%d" (include "kvorum.name" $) .) }}{{ end }}
{{- fail (printf "Kubernetes cannot change persistence.size of an existing release: keep persistence.size=%s, and expand the claims instead: kubectl -n %s patch pvc %s -p '%s'" $size $.Release.Namespace (join " " $claims) $patch) }}
{{- end }}
{{- end }}
