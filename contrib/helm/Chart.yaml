apiVersion: v2
name: nodedb
description: A PostgreSQL cluster in which every node accepts reads and writes
version: 0.1.0
