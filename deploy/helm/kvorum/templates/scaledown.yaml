{{- /*
A pod that Kubernetes deletes remains a member, and counts for the quorum until it is removed. So one pod goes at a
time, and only while all others run. The job follows the deletion, because a removed member that restarts joins again.

Pods that have not started, for example because no node has room, may all go at once: that stops no voter. Such a pod
is a member only if it has run earlier.
*/}}
{{- $name := include "kvorum.name" . }}
{{- $replicas := int .Values.replicas }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $before := dig "spec" "replicas" 0 $running | int }}
{{- if lt $replicas $before }}
{{- $ready := dig "status" "readyReplicas" 0 $running | int }}
{{- $removed := untilStep $replicas $before 1 }}
{{- $unstarted := eq $ready $replicas }}
{{- range $removed }}
{{- if and $unstarted (ne (lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name .) | dig "status" "phase" "Pending") "Pending") }}
{{- $unstarted = false }}
{{- end }}
{{- end }}
{{- if and (gt (len $removed) 1) (not $unstarted) }}
{{- fail (printf "scaling from %d to %d members at once could lose the quorum: set replicas=%d first" $before $replicas (sub $before 1)) }}
{{- end }}
{{- if ne (dig "metadata" "annotations" "checksum/pod" "" $running) (include "kvorum.podChecksum" .) }}
{{- fail "this upgrade would restart members while one is being removed: change replicas in an upgrade of its own" }}
{{- end }}
{{- if and (lt $ready $before) (not $unstarted) }}
{{- fail (printf "only %d of %d members are ready, so scaling down could lose the quorum: repair the others first" $ready $before) }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-scale-down
  labels: {{- include "kvorum.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 4
  template:
    metadata:
      labels: {{- include "kvorum.labels" . | nindent 8 }}
    spec:
      {{- include "kvorum.podSettings" . | nindent 6 }}
      restartPolicy: Never
      initContainers:
        - name: certificate # works also after the password of root has changed
          {{- include "kvorum.containerSettings" . | nindent 10 }}
          command: [kvorum, cert, client, root, --authority-file=/etc/kvorum/authority.pem, --validity=1h, --dir=/run/kvorum]
          volumeMounts: &mounts
            - {name: secrets, mountPath: /etc/kvorum, readOnly: true}
            - {name: certificate, mountPath: /run/kvorum}
      {{- range $removed }}
      {{- if eq . (last $removed) }}{{/* The others are init containers, so that members are removed one by one. */}}
      containers:
      {{- end }}
        - name: remove-{{ . }}
          {{- include "kvorum.containerSettings" $ | nindent 10 }}
          command:
            - kvorum
            - member
            - remove
            - {{ $name }}-{{ . }}
            {{- if $unstarted }}
            - --if-exists
            {{- end }}
            - --endpoints={{ include "kvorum.scheme" $ }}://{{ $name }}-0.{{ $name }}-members.{{ $.Release.Namespace }}.svc:2379
            {{- if $.Values.tls.clients }}
            - --cacert=/run/kvorum/ca.crt
            - --cert=/run/kvorum/root.crt
            - --key=/run/kvorum/root.key
            {{- else if $.Values.auth.enabled }}
            - --user=root
          env:
            - name: KVORUM_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ quote $.Values.auth.existingSecret }}, key: {{ quote $.Values.auth.passwordKey }}}
            {{- end }}
          volumeMounts: *mounts
      {{- end }}
      volumes:
        - {name: certificate, emptyDir: {medium: Memory}}
        - {{- include "kvorum.secrets" . | nindent 10 }}
{{- end }}
