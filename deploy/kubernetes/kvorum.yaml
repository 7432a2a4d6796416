# Three members of kvorum. docs/reference/kubernetes.md says how to start, scale and repair them.
#
# They need a secret with the authority of the cluster:
#   kvorum cert authority
#   kubectl create secret generic kvorum --from-file=authority.pem
apiVersion: v1
kind: Service
metadata:
  name: kvorum # for clients: http://kvorum.NAMESPACE:2379
  labels: {app.kubernetes.io/name: kvorum}
spec:
  selector: {app.kubernetes.io/name: kvorum}
  ports:
    - {name: client, port: 2379}
---
apiVersion: v1
kind: Service
metadata:
  name: kvorum-members # gives each member a name of its own
  labels: {app.kubernetes.io/name: kvorum}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # members must reach each other to become ready
  selector: {app.kubernetes.io/name: kvorum}
  ports:
    - {name: client, port: 2379}
    - {name: member, port: 2380}
    - {name: metrics, port: 2381}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kvorum
  labels: {app.kubernetes.io/name: kvorum}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: kvorum}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kvorum
  labels: {app.kubernetes.io/name: kvorum}
spec:
  replicas: 3
  serviceName: kvorum-members
  podManagementPolicy: Parallel # the first members found the cluster together; updates are one by one all the same
  selector:
    matchLabels: {app.kubernetes.io/name: kvorum}
  template:
    metadata:
      labels: {app.kubernetes.io/name: kvorum}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # its variables, such as KVORUM_PORT, look like settings
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints: # DoNotSchedule would rather leave a member out than put two in one place
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: kvorum}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: kvorum}
      containers:
        - name: kvorum
          image: kvorum
          command:
            - kvorum
            - server
            - --name=$(POD)
            # The members that found the cluster. Later ones find it through them.
            - --join=kvorum-0.$(MEMBERS):2380,kvorum-1.$(MEMBERS):2380,kvorum-2.$(MEMBERS):2380
            - --initial-cluster-state=auto
            - --authority-file=/etc/kvorum/authority.pem
            - --listen-peer-urls=https://0.0.0.0:2380
            - --initial-advertise-peer-urls=https://$(POD).$(MEMBERS):2380
            - --listen-client-urls=http://0.0.0.0:2379
            - --advertise-client-urls=http://$(POD).$(MEMBERS):2379
            - --listen-metrics-urls=http://0.0.0.0:2381
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: MEMBERS
              value: kvorum-members.$(NAMESPACE).svc
            - name: KVORUM_DATA_DIR # commands in the pod find the data through it, too
              value: /var/lib/kvorum
          ports:
            - {name: client, containerPort: 2379}
            - {name: member, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          startupProbe: # a member is alive once it belongs to the cluster
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          readinessProbe: # and ready once it has a vote and answers linearizable reads
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 15
            failureThreshold: 8
          lifecycle:
            preStop: # until the services no longer send new connections; then a leader hands over
              sleep: {seconds: 5}
          resources:
            requests: {cpu: 250m, memory: 512Mi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kvorum}
            - {name: authority, mountPath: /etc/kvorum, readOnly: true}
            - {name: temporary, mountPath: /tmp} # for "kvorum backup now"
      volumes:
        - name: temporary
          emptyDir: {}
        - name: authority
          secret:
            secretName: kvorum
            defaultMode: 0440
            items:
              - {key: authority.pem, path: authority.pem}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
