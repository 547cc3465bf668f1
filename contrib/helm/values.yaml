# The image that you have built from contrib/container/Containerfile. Required.
image: ""
imagePullSecrets: []

# An existing Secret with the keys "password", for the superuser postgres, and "secret", which the
# nodes share. The default is the name of the release.
secretName: ""

# From 1 to 16. Raise it to add nodes. Before you lower it, remove the last nodes with
# "nodedb remove", and afterward delete their PersistentVolumeClaims.
replicas: 3

# If true, two nodes never run on one machine. If false, Kubernetes only prefers that.
separateMachines: true

storage:
  size: 10Gi
  className: ""

# PostgreSQL settings for all nodes, such as {shared_buffers: 2GB}.
settings: {}

resources: {}
nodeSelector: {}
tolerations: []
