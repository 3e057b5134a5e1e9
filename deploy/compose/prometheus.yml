# What Prometheus reads in docker-compose.yml. The rules and the dashboard tell series apart by job, cluster and node.
global:
  scrape_interval: 5s
  evaluation_interval: 5s
rule_files: [/etc/prometheus/rollcall.yml]
scrape_configs:
  - job_name: rollcall
    authorization:
      credentials_file: /run/secrets/metrics-token
    static_configs:
      - targets: ["n1:8081", "n2:8081", "n3:8081"]
        labels:
          cluster: compose
    relabel_configs:
      - source_labels: [__address__]
        regex: "([^:]+):.*"
        target_label: node
