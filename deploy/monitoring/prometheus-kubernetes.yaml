# Scrapes the pods of deploy/kubernetes, for a Prometheus that may list pods. The alerts identify Ottla's processes by a
# job name that begins with `ottla`. So a general job for all pods is not enough, and beside this one it would count
# everything twice. With ACLs, the brokers need a job of their own with credentials: see docs/secure/metrics.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: ottla
    kubernetes_sd_configs: [{role: pod}]
    relabel_configs:
      - {source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_name], regex: ottla, action: keep}
      - {source_labels: [__meta_kubernetes_pod_container_port_name], regex: http, action: keep}
      - {source_labels: [__meta_kubernetes_pod_name], target_label: instance}
      - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
