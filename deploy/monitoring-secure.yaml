# Extends monitoring.yaml for the cluster of secure.yaml: Prometheus authenticates to the brokers, over TLS. Prometheus
# and Grafana themselves require no login, and show the names of topics and groups to everybody who can reach them.
services:
  prometheus:
    volumes:
      - ./monitoring/prometheus-secure.yaml:/etc/prometheus/prometheus.yml:ro
      - ./certificates/prometheus:/certificates:ro
