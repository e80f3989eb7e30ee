# Prometheus and Grafana on the cluster: GRAFANA_PASSWORD=... shoal stack deploy -c stack.yml monitoring. See docs/guides/monitoring.md.
services:
  prometheus:
    image: prom/prometheus:v3.5.0
    # It reads the Docker socket, which belongs to root.
    user: root
    command:
      [
        --config.file=/etc/prometheus/prometheus.yml,
        --storage.tsdb.path=/prometheus,
        --storage.tsdb.retention.time=30d,
      ]
    configs:
      - { source: prometheus, target: /etc/prometheus/prometheus.yml }
      - { source: alerts, target: /etc/prometheus/alerts.yml }
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock:ro
      - prometheus:/prometheus
    deploy:
      placement: { constraints: [node.role == manager] }
      labels: { shoal.volume.sticky: "true" }
  grafana:
    image: grafana/grafana:12.1.0
    # No port is published. To open Grafana: shoal service forward monitoring_grafana 3000
    environment:
      GF_SECURITY_ADMIN_PASSWORD: ${GRAFANA_PASSWORD:?set it to a password for the user admin of Grafana}
    configs:
      - { source: datasource, target: /etc/grafana/provisioning/datasources/shoal.yml }
      - { source: dashboards, target: /etc/grafana/provisioning/dashboards/shoal.yml }
      - { source: dashboard, target: /var/lib/shoal-dashboards/shoal.json }
    volumes: [grafana:/var/lib/grafana]
    deploy:
      labels: { shoal.volume.sticky: "true" }
configs:
  prometheus: { file: ./prometheus.yml }
  alerts: { file: ./alerts.yml }
  dashboard: { file: ./dashboard.json }
  datasource:
    content: |
      apiVersion: 1
      datasources: [{ name: Prometheus, uid: prometheus, type: prometheus, url: "http://prometheus:9090", isDefault: true }]
  dashboards:
    content: |
      apiVersion: 1
      providers: [{ name: Shoal, options: { path: /var/lib/shoal-dashboards } }]
volumes:
  prometheus:
  grafana:
