# Prometheus and Grafana beside compose.yaml, if images can be pulled:
#   docker compose --project-name ottla --file deploy/compose.yaml --file deploy/monitoring.yaml \
#     up --detach --no-deps prometheus grafana
# For the cluster of secure.yaml, add --file deploy/monitoring-secure.yaml. Prometheus is at http://127.0.0.1:9090,
# Grafana at http://127.0.0.1:3000 with the dashboard "Ottla". `make cluster-delete` removes both, and the cluster, with
# all data.
services:
  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    logging: {driver: local}
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./monitoring/prometheus.yaml:/etc/prometheus/prometheus.yml:ro
      - ./monitoring/alerts.yaml:/etc/prometheus/alerts.yaml:ro
      - prometheus:/prometheus
  grafana:
    image: grafana/grafana-oss:12.1.0
    restart: unless-stopped
    logging: {driver: local}
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/ottla/dashboard.json
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./monitoring/grafana.yaml:/etc/grafana/provisioning/datasources/ottla.yaml:ro
      - ./monitoring/dashboards.yaml:/etc/grafana/provisioning/dashboards/ottla.yaml:ro
      - ./monitoring/dashboard.json:/etc/ottla/dashboard.json:ro

volumes:
  prometheus:
