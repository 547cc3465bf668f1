# What a StatefulSet needs for a nodedb cluster beside what any PostgreSQL server needs (image, volumes,
# passwords): nodedb.listen is the pod's stable name, probes ask the node, and one pod goes at a time.
# The image has PostgreSQL 15 with the package postgresql-15-nodedb; the preStop hook runs as user postgres.
apiVersion: v1
kind: Service
metadata:
  name: nodedb
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # nodes find each other before clients come
  selector: {app: nodedb}
  ports:
    - {name: postgres, port: 5432}
    - {name: nodes, port: 6543}
    - {name: http, port: 6580}  # for Prometheus
---
apiVersion: v1
kind: Service
metadata:
  name: nodedb-clients  # only nodes that are ready
spec:
  sessionAffinity: ClientIP  # for cancel requests and pg_dump -j
  selector: {app: nodedb}
  ports:
    - {name: postgres, port: 5432}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: nodedb
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: nodedb}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: nodedb
spec:
  serviceName: nodedb
  replicas: 3
  podManagementPolicy: Parallel  # after a power cut all start at once
  selector:
    matchLabels: {app: nodedb}
  template:
    metadata:
      labels: {app: nodedb}
    spec:
      terminationGracePeriodSeconds: 150  # longer than the drain below and the server's stop
      containers:
        - name: postgres
          image: registry.example/postgresql-nodedb:15
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          args: ["-c", "nodedb.listen=$(POD).nodedb:6543", "-c", "nodedb.http_listen=*:6580"]
          ports:
            - {name: http, containerPort: 6580}
          # The server does not listen while it syncs its data directory or installs a node copy.
          startupProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 2
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 10
            failureThreshold: 30
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 1
            failureThreshold: 1
          lifecycle:
            preStop:
              exec: {command: ["nodedb_node", "drain", "--wait", "90"]}
