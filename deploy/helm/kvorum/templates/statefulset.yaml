apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "kvorum.name" . }}
  labels: {{- include "kvorum.labels" . | nindent 4 }}
  annotations:
    checksum/pod: {{ include "kvorum.podChecksum" . | quote }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "kvorum.name" . }}-members
  podManagementPolicy: Parallel # the first members bootstrap the cluster together; updates still go one by one
  selector:
    matchLabels: {{- include "kvorum.memberLabels" . | nindent 6 }}
  template: {{- include "kvorum.pod" . | nindent 4 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.persistence.size }}}
