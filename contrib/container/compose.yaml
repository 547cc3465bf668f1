# Three nodes on one machine, on the ports 5441 to 5443 (docs/containers.md). Set POSTGRES_PASSWORD
# and NODEDB_SECRET in the environment or in a file named .env, and keep them for later starts.
name: nodedb

x-node: &node
  image: nodedb
  environment:
    NODEDB_PEERS: node1,node2,node3
    NODEDB_SECRET: ${NODEDB_SECRET:?set it to a random text of at least 16 characters}
    POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?set it to the password for the superuser postgres}
  healthcheck:
    test: [CMD, nodedb, ready]
    interval: 5s
    start_period: 5m
  pull_policy: never
  restart: unless-stopped
  shm_size: 1gb
  stop_grace_period: 1m

services:
  node1:
    <<: *node
    hostname: node1
    ports: ["127.0.0.1:5441:5432"]
    volumes: ["node1:/var/lib/postgresql/data"]
  node2:
    <<: *node
    hostname: node2
    ports: ["127.0.0.1:5442:5432"]
    volumes: ["node2:/var/lib/postgresql/data"]
  node3:
    <<: *node
    hostname: node3
    ports: ["127.0.0.1:5443:5432"]
    volumes: ["node3:/var/lib/postgresql/data"]

volumes:
  node1:
  node2:
  node3:
