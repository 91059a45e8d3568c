# A web service whose pods are the ring, by the recipe of the README. Any pod can be thrown away.
apiVersion: v1
kind: Service
metadata:
  name: ring
spec:
  # A name for all pods, ready or not: they find each other by it before any of them is ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: web}
  ports:
    - {name: ring, port: 7401}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 3  # with 4, any pod may crash also while a node is drained
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  minReadySeconds: 30  # the old pod that hands over its share has ended by then
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 1000, fsGroup: 1000}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: web}
      containers:
        - name: web
          image: registry.example/app-with-dynamokv:1
          command: [gunicorn, --workers, "2", --bind, "0.0.0.0:8000", mysite.wsgi]
          env:
            - name: RING_URL
              value: dynamokv:///var/lib/app/ring?seeds=ring&secret_file=/etc/ring/secret&remove_after=1min&leave_on_exit=true
            # Without it, the cache would size itself by the node's disk, and the pod be evicted.
            - {name: DYNAMOKV_DATA_BYTES_MAX, value: 1GiB}
          ports:
            - {name: http, containerPort: 8000}
            - {name: ring, containerPort: 7401}
          readinessProbe:  # in Django: "dynamokv.contrib.django.probes", first in MIDDLEWARE
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 2
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          lifecycle:
            preStop:  # the pod hands its share over while it still serves
              exec:
                command: [sh, -c, 'python -m dynamokv drain "$RING_URL"']
          resources:
            requests: {cpu: 250m, memory: 256Mi, ephemeral-storage: 3Gi}
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/app}
            - {name: secret, mountPath: /etc/ring, readOnly: true}
      volumes:
        - {name: data, emptyDir: {sizeLimit: 3Gi}}  # also for a store that was set aside
        - {name: secret, secret: {secretName: ring}}
---
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  selector: {app: web}
  ports:
    - {name: http, port: 80, targetPort: http}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: web
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: web}
