# kubectl apply -k examples/kubernetes; see docs/kubernetes.md.
resources: [access.yaml, services.yaml, members.yaml]
configMapGenerator:
- name: demo-settings
  files: [pgregent.yml]
  # Without a hash suffix, a changed file reaches the Pods without a restart. It takes effect on reload.
  options: {disableNameSuffixHash: true}
