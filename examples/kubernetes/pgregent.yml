# Settings that all members share. Names, addresses and passwords come from the StatefulSet.
scope: demo
kubernetes:
  service: demo
restapi:
  listen: '*:8008'
  authentication: {username: admin}
bootstrap:
  dcs:
    postgresql:
      use_pg_rewind: true
  initdb:
  # Use the built-in collation. The C library's can change with the image, which corrupts indexes.
  - locale-provider: builtin
  - builtin-locale: C.UTF-8
  - encoding: UTF8
  - data-checksums
postgresql:
  listen: '*:5432'
  data_dir: /data/postgresql
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
  pg_hba:
  - local all all peer
  - host all all all scram-sha-256
  - host replication replicator all scram-sha-256
