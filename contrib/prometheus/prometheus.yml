# A Prometheus configuration for three nodes that have nodedb.http_listen set. Scrape each node
# directly, not through a load balancer, because each reports only its own view of the cluster.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yaml

scrape_configs:
  - job_name: nodedb
    static_configs:
      - targets: ["10.0.0.1:6580", "10.0.0.2:6580", "10.0.0.3:6580"]
