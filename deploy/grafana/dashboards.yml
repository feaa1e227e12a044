# Makes the Grafana of docker-compose.yml load tidewater.json.
apiVersion: 1
providers:
  - name: Tidewater
    type: file
    options: {path: /etc/grafana/dashboards}
