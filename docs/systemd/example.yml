# One member of a cluster. On every machine, copy this file so that only root and postgres can read it, replace each
# CHANGE-ME with a random password (openssl rand -hex 24), and start the member:
#
#   install -m 640 -g postgres /etc/pgregent/example.yml /etc/pgregent/NAME.yml
#   pgregent validate /etc/pgregent/NAME.yml
#   systemctl enable --now pgregent@NAME
#
# One member creates the cluster, the others copy it. Between the machines only `name` and the addresses differ, and passwords
# are the same. A configuration of Patroni is used as it is. docs/reference/settings.md explains every setting.

# The cluster, and this member of it.
scope: demo
name: pg1

# The store, the same for all members: this, or a section consul, zookeeper or kubernetes.
etcd3:
  hosts: [127.0.0.1:2379]

# Where the members ask each other, and load balancers whether this is the primary. The second is this machine as others reach it.
# For several machines, replace 127.0.0.1 in listen and connect_address, here and below, and see docs/tasks/tls.md.
restapi:
  listen: 127.0.0.1:8008
  connect_address: 127.0.0.1:8008
  # Required for requests that change the cluster. Every password can also be read from a file: password_file.
  authentication: {username: admin, password: CHANGE-ME}

# Accept commands (callbacks, archive_command, ...), libraries and pg_hba only from this file, never from the DCS.
pgregent:
  forbid_dcs_commands: true

postgresql:
  listen: 127.0.0.1:5432
  connect_address: 127.0.0.1:5432
  # The folder above it belongs to the user postgres. Red Hat's packages: /var/lib/pgsql/pg1
  data_dir: /var/lib/postgresql/pg1
  # PostgreSQL's own programs, 14 to 19. Red Hat's packages: /usr/bin, those of postgresql.org: /usr/pgsql-17/bin
  bin_dir: /usr/lib/postgresql/15/bin
  # These users are made with the cluster.
  authentication:
    superuser: {username: postgres, password: CHANGE-ME}
    replication: {username: replicator, password: CHANGE-ME}
    rewind: {username: rewinder, password: CHANGE-ME}
  # Who may connect: people of this machine by their own name, others with a password. Add the network of the other members.
  pg_hba:
  - local all all peer
  - host all all 127.0.0.1/32 scram-sha-256
  - host replication replicator 127.0.0.1/32 scram-sha-256
  #- host all all 10.0.0.0/8 scram-sha-256
  #- host replication replicator 10.0.0.0/8 scram-sha-256

# Used once, when the cluster is created; afterwards "pgregent edit-config" changes what is below dcs.
bootstrap:
  initdb: [encoding: UTF8, data-checksums]
  dcs:
    postgresql:
      use_pg_rewind: true
      #parameters: {max_connections: 200, shared_buffers: 2GB}
