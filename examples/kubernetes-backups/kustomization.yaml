# kubectl apply -k examples/kubernetes-backups; see docs/kubernetes.md. A repository in object storage needs no overlay.
resources: [../kubernetes, repository.yaml]
patches:
- patch: |-
    apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: demo}
    spec:
      template:
        spec:
          containers:
          - name: postgres
            volumeMounts: [{name: repository, mountPath: /repository}]
          volumes: [{name: repository, persistentVolumeClaim: {claimName: demo-repository}}]
