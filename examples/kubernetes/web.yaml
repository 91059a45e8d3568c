# Instances of a web service that are members in memory, beside those with disks. They take part in
# serving keys, and give their copies back before they end.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 2
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      terminationGracePeriodSeconds: 120
      containers:
        - name: web
          image: registry.example/app-with-dynamokv:1
          command: [uvicorn, "app:app", --host, 0.0.0.0, --port, "8000"]
          env:
            - {name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: DYNAMOKV_ADDRESS, value: "$(IP):7401"}
            - {name: DYNAMOKV_SEEDS, value: "kv:7401"}
            - {name: DYNAMOKV_SECRET, valueFrom: {secretKeyRef: {name: ring, key: secret}}}
          ports:
            - {name: http, containerPort: 8000}
          # The application mounts dynamokv.contrib.asgi.Monitor at /ring.
          startupProbe:  # until the server has opened its port; the join may go on after that
            httpGet: {path: /ring/livez, port: http}
            failureThreshold: 60
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /ring/livez, port: http}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /ring/readyz, port: http}
            timeoutSeconds: 5
          lifecycle:
            preStop:
              exec:
                # The kubelet does not expand variables in hooks, so a shell does.
                command: [sh, -c, 'exec python -m dynamokv leave "$DYNAMOKV_ADDRESS" --timeout 90']
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 512Mi}
---
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  selector: {app: web}
  ports:
    - {name: http, port: 80, targetPort: http}
