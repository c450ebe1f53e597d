# The backup repository, which all members mount. Choose a storage class that does not fail together with their volumes.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: demo-repository}
spec:
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 10Gi}}
