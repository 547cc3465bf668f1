apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # the nodes must find each other before they are ready
  selector: {{ include "nodedb.labels" . }}
  ports:
    - {name: postgres, port: 5432}
    - {name: nodes, port: 6543}
    - {name: http, port: 6580}  # for Prometheus
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}  # for clients; it has only the nodes that are ready
spec:
  sessionAffinity: ClientIP  # for cancel requests and pg_dump -j
  selector: {{ include "nodedb.labels" . }}
  ports:
    - {name: postgres, port: 5432}
