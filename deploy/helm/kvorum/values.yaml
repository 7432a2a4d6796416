image:
  repository: kvorum # in no public registry: push it to your own
  tag: "" # default: the chart's appVersion
  pullSecrets: []

# At least 3. Lower it by one per upgrade, without other changes: the chart then removes the member from the cluster.
replicas: 3

# An upgrade that restarts the members is rejected while one is not ready. Set this only for an upgrade that repairs it.
restartWhileUnready: false

tls:
  # An existing secret with the key authority.pem, from "kvorum cert authority". Members issue their certificates from
  # it. The chart does not generate one, because it would change with each rendering.
  existingSecret: ""
  clients: true # false: clients use plain HTTP. Members always use TLS with each other
  extraNames: [] # further names under which clients reach the service

auth:
  enabled: true # false does not disable authentication in a cluster that has it
  existingSecret: "" # with the initial password of root
  passwordKey: password

compaction:
  mode: periodic # or revision
  # "0" keeps all history that fits into the quota, and suits clients that compact it themselves, such as kube-apiserver.
  retention: 72h

quota: 2GiB

backup:
  to: "" # s3://BUCKET/PREFIX?endpoint=URL
  existingSecret: "" # with variables for the bucket, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
  existingClaim: "" # instead of a bucket: a volume that all members can mount (ReadWriteMany)
  interval: 6h
  keep: 28
  incremental: false
  recipients: [] # age public keys, for encryption

persistence:
  size: 20Gi # Kubernetes rejects later changes: expand the claims themselves
  storageClass: ""

disruptionBudget:
  enabled: true

networkPolicy:
  enabled: true
  clients: # may connect to port 2379
    - podSelector: {} # all pods of the namespace
  metrics: # may connect to port 2381
    - podSelector: {}

serviceAccountName: "" # an existing one, for example with a role for the bucket
resources:
  requests: {cpu: 250m, memory: 512Mi}
  limits: {memory: 2Gi}
podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
extraArgs: [] # further flags of "kvorum server"
