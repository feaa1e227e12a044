# The host names of the pods. Brokers must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tidewater.name" . }}-brokers
  labels: {{- include "tidewater.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "tidewater.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: admin, port: 9644, targetPort: admin}
    - {name: rpc, port: 33145, targetPort: rpc}
---
# The address at which clients begin: any ready broker.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tidewater.name" . }}
  labels: {{- include "tidewater.labels" . | nindent 4 }}
spec:
  selector: {{- include "tidewater.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: admin, port: 9644, targetPort: admin}
    - {name: registry, port: 8081, targetPort: registry}
    {{- if .Values.proxy.enabled }}
    - {name: proxy, port: 8082, targetPort: proxy}
    {{- end }}
    {{- if .Values.bucket }}
    - {name: catalog, port: 8181, targetPort: catalog}
    {{- end }}
