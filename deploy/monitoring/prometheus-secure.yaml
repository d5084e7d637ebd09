# Scrapes the containers of secure.yaml; monitoring-secure.yaml mounts it. The metrics of coordinators need no login.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [/etc/prometheus/alerts.yaml]
scrape_configs:
  - job_name: ottla-broker
    scheme: https
    tls_config: {ca_file: /certificates/ca.pem}
    basic_auth: {username: prometheus, password_file: /certificates/prometheus-password}
    static_configs:
      - targets: ["broker-1:9095", "broker-2:9095", "broker-3:9095"]
  - job_name: ottla-coordinator
    static_configs:
      - targets: ["coordinator-1:9095", "coordinator-2:9095", "coordinator-3:9095"]
