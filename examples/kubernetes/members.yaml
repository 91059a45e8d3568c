# Three members with a disk each. The ring is founded once all three have started.
apiVersion: v1
kind: Secret
metadata:
  name: ring
type: Opaque
stringData:
  secret: REPLACE-WITH-THE-OUTPUT-OF-dynamokv-keygen
---
# A name for all pods, ready or not: they find each other by it before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: kv
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: kv}
  ports:
    - {name: ring, port: 7401}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kv
spec:
  serviceName: kv
  replicas: 3
  podManagementPolicy: Parallel  # one after the other, the first pod would wait for ever
  selector:
    matchLabels: {app: kv}
  template:
    metadata:
      labels: {app: kv}
    spec:
      terminationGracePeriodSeconds: 30
      securityContext: {runAsNonRoot: true, runAsUser: 1000, fsGroup: 1000}
      containers:
        - name: member
          image: registry.example/app-with-dynamokv:1
          command: [python, -m, dynamokv, member, "0.0.0.0:7401"]
          args: [--advertise, "$(POD).kv:7401", --data-dir, /data/ring, --http, "0.0.0.0:8080"]
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: DYNAMOKV_SEEDS, value: "kv:7401"}
            - {name: DYNAMOKV_EXPECT_MEMBERS, value: "3"}
            # Not every class of storage holds a volume to the size of its claim.
            - {name: DYNAMOKV_DATA_BYTES_MAX, value: 8GiB}
            - {name: DYNAMOKV_SECRET, valueFrom: {secretKeyRef: {name: ring, key: secret}}}
          ports:
            - {name: ring, containerPort: 7401}
            - {name: http, containerPort: 8080}
          startupProbe:
            httpGet: {path: /livez, port: http}
            failureThreshold: 60
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            timeoutSeconds: 5
          resources:
            requests: {cpu: 500m, memory: 512Mi}
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
# Of three members, one may be away at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kv
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: kv}
