# The primary. There is no selector, because the leader writes the EndpointSlice. The port is unnamed in both.
apiVersion: v1
kind: Service
metadata: {name: demo}
spec:
  ports: [{port: 5432}]
---
# The replicas that pass the readiness probe.
apiVersion: v1
kind: Service
metadata: {name: demo-replicas}
spec:
  selector: {cluster-name: demo, role: replica}
  ports: [{port: 5432}]
---
# The REST API of any member. This is where "pgregent proxy" finds the members, whose own addresses change.
apiVersion: v1
kind: Service
metadata: {name: demo-api}
spec:
  selector: {cluster-name: demo}
  ports: [{port: 8008}]
